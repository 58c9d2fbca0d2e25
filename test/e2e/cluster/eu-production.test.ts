/** Runs the files and commands of docs/eu/residency.md. Only its hosts and secrets are replaced. */
import { randomBytes } from "node:crypto";
import { chmodSync, mkdirSync, readFileSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { freeAddresses } from "../../support/free-port.ts";
import { root } from "../../support/imports.ts";
import { createDatabase } from "../../support/postgres.ts";
import { run, start } from "../../support/process.ts";
import { createProject } from "../../support/project.ts";
import { waitForWorker } from "../../support/readiness.ts";
import { startRecordingServer } from "../../support/recording-server.ts";
import { certificate } from "../../support/tls.ts";

const page = readFileSync(join(root, "docs/eu/residency.md"), "utf8");
const files = Object.fromEntries(
  [...page.matchAll(/^```.* file=(\S+)\n([^`]*(?:`(?!``)[^`]*)*)```/gm)].map(([, name, text]) => [name, text!]),
);
const timeoutMs = 120_000;

const backend = `
  import "agentmatic/preload";
  const { app } = await import("./app.ts");
  await app.start();
  await app.graphs.invoice.invoke("order 7", { threadId: "7", runId: "r", onWait: "return" });
  console.log("sleeping");
  console.log("result", await app.graphs.invoice.invoke("order 7", { threadId: "7", runId: "r" }));
  await app.close();`;

test("the documented configuration finishes a run through a kill, and passes its checks", {
  timeout: 300_000,
}, async () => {
  await using collector = await startRecordingServer();
  const [secret, addresses] = [randomBytes(32).toString("base64"), await freeAddresses(2)];
  const env = files[".env"]!.replace(/postgres:.*&/, `${await createDatabase()}?`)
    .replaceAll("SECRET", secret)
    .replace(/worker-1.*/, addresses.join())
    .replace(/otel\.internal(:4318)?/g, collector.host);
  const command = (name: string) => `#!/bin/sh\nexec "${process.execPath}" "${join(root, "dist/bin", name)}.js" "$@"`;
  const cwd = createProject({
    ...files,
    ".env": env,
    "package.json": '{ "type": "module" }',
    "backend.ts": backend,
    tokens: `backend ${secret} read,run,work`,
    "tls/ca.crt": readFileSync(certificate.authority, "utf8"),
    "tls/tls.crt": readFileSync(certificate.worker.cert, "utf8"),
    "tls/tls.key": readFileSync(certificate.worker.key, "utf8"),
    "bin/agentmatic": command("agentmatic"),
    "bin/agentmatic-worker": command("agentmatic-worker"),
  });
  for (const name of ["agentmatic", "agentmatic-worker"]) chmodSync(join(cwd, "bin", name), 0o755);
  mkdirSync(join(cwd, "node_modules"));
  symlinkSync(root, join(cwd, "node_modules/agentmatic"));
  const options = { cwd, timeoutMs, env: { PATH: `${join(cwd, "bin")}:${process.env.PATH}` } };
  const startWorker = async (address: string) => {
    const script = files["worker.sh"]!.replace("0.0.0.0:9090", address).replace("0.0.0.0:9091", "127.0.0.1:0");
    const worker = await start("sh", ["-c", script], options);
    await waitForWorker(worker, { timeoutMs });
    return worker;
  };

  await using first = await startWorker(addresses[0]!);
  await using application = await start(process.execPath, ["backend.ts"], options);
  await application.line(/^sleeping/, { timeoutMs });
  await first.kill();
  await using _second = await startWorker(addresses[1]!);
  await application.line(/^result order 7: 42$/, { timeoutMs });

  await using _restarted = await startWorker(addresses[0]!);
  const { code, output } = await run("sh", ["-e", "checks.sh"], options);
  expect(code, output).toBe(0);
  expect(output).toMatch(/2 runs with a residency rule, 0 problems/);
  expect(output).toMatch(/^2027-01 +current +1 /m);

  const outside = await run("sh", ["-c", "AGENTMATIC_REGION=us-east-1 agentmatic keys rewrap"], options);
  expect(outside).toMatchObject({ code: 1, output: expect.stringContaining("Run it in the store's zone") });
});
