/** `node bench/app.ts`: how soon `createApp` resumes a run after a restart. */
import { fork } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import process from "node:process";
import { createApp } from "../adapters/app/mod.ts";
import { workflow } from "../src/mod.ts";
import { markdownTable } from "./e2e/harness/report.ts";

const [role, storeUrl] = process.argv.slice(2);

if (role === "victim") await hangInStep(storeUrl!);
else {
  const folder = mkdtempSync(join(tmpdir(), "agentmatic-bench-"));
  const sqlite = (name: string) => `sqlite://${join(folder, name)}.db`;
  console.log("From start() until the unfinished step executes again, on SQLite.");
  console.log(
    markdownTable([
      { after: "SIGKILL", ms: await measureResume(sqlite("kill"), "SIGKILL"), "target, ms": 8_000 },
      { after: "close()", ms: await measureResume(sqlite("close"), "SIGTERM"), "target, ms": 1_000 },
    ]),
  );
  rmSync(folder, { recursive: true });
}

async function hangInStep(store: string): Promise<void> {
  const job = workflow("job", () => new Promise(() => process.send!("began")));
  const app = createApp({ graphs: { job }, store });
  process.once("SIGTERM", () => void app.close({ drainMs: 0 }).then(() => process.exit()));
  await app.start();
  await app.runs.submit({ graph: "job", input: 1 });
}

async function measureResume(store: string, signal: NodeJS.Signals): Promise<number> {
  const victim = fork(import.meta.filename, ["victim", store]);
  await once(victim, "message");
  victim.kill(signal);
  await once(victim, "exit");
  const resumed = Promise.withResolvers<number>();
  await using app = createApp({ graphs: { job: workflow("job", () => resumed.resolve(performance.now())) }, store });
  const startMs = performance.now();
  await app.start();
  return Math.round((await resumed.promise) - startMs);
}
