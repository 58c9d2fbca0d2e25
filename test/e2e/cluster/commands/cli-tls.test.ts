/** The CLI names the wrong TLS setting, instead of printing OpenSSL's error. */
import { test } from "vitest";
import { ClusterConfig, serveRuns } from "../../../../adapters/cluster/mod.ts";
import { MemorySaver } from "../../../../src/mod.ts";
import { silentLogger } from "../../../../src/ports.ts";
import { bundled } from "../../../support/bundle.ts";
import { certificate } from "../../../support/network/tls.ts";
import { refusingAddress } from "../../../support/network/unreachable.ts";
import { run } from "../../../support/process.ts";

const trusting = { AGENTMATIC_TLS_CA: certificate.authority };

test.concurrent.for([
  ["a server without TLS", undefined, trusting, "does not use TLS"],
  ["a client without TLS", certificate.worker, {}, "set AGENTMATIC_TLS_CA"],
  ["another CA", certificate.eu, trusting, "not trusted"],
  [
    "a missing client certificate",
    { ...certificate.worker, ca: certificate.authority },
    trusting,
    "AGENTMATIC_TLS_CERT",
  ],
] as const)("explains %s", async ([, tls, env, advice], { expect, onTestFinished }) => {
  const config = new ClusterConfig({
    topology: "coordinator-worker",
    workers: [refusingAddress],
    logger: silentLogger,
  });
  onTestFinished(() => config.close());
  const coordinator = config.coordinator(new MemorySaver());
  const server = await serveRuns({ listen: "127.0.0.1:0", coordinator, ...(tls && { tls }) });
  onTestFinished(() => server.close());
  const args = [bundled("bin/agentmatic.ts"), "--server", `127.0.0.1:${server.address.port}`, "runs", "list"];
  const { code, output } = await run(process.execPath, args, { env, timeoutMs: 100_000 });
  expect(output).toContain(advice);
  expect(output).not.toMatch(/SSL routines|openssl/);
  expect(code).toBe(1);
});
