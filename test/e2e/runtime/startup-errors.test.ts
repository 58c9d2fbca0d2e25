import { expect, test } from "vitest";
import { bundled } from "../../support/bundle.ts";
import { certificate } from "../../support/network/tls.ts";
import { run } from "../../support/process.ts";
import { runtimes } from "../../support/runtimes.ts";

const program = bundled("bin/agentmatic-worker.ts");
const graphs = bundled("test/fixtures/graphs.ts");
const { worker, client } = certificate;

test.each(runtimes())(
  "a worker on $name exits with 2 if its TLS key does not match its certificate",
  async ({ command }) => {
    const { cmd, args } = command([
      ...[program, "--listen", "127.0.0.1:0", "--graphs", graphs, "--store", "memory:"],
      ...["--tls-cert", worker.cert, "--tls-key", client.key],
    ]);
    const { code, output } = await run(cmd, args, { timeoutMs: 30_000 });
    expect(output).toMatch(/tls: .*key.values.mismatch/i);
    expect(code).toBe(2);
  },
);
