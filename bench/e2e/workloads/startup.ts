import { execFileSync } from "node:child_process";
import process from "node:process";
import { root } from "../../../scripts/command.ts";
import type { System } from "../harness/deployment.ts";
import { cpuTimeMs } from "../harness/process-stats.ts";
import { percentile, type Row } from "../harness/report.ts";

const evaluate = (code: string) => ["--input-type=module", "--eval", code];
const startApp = `import { workflow } from "agentmatic";
  import { createApp } from "agentmatic/app";
  await createApp({ graphs: { job: workflow("job", () => 1) }, store: "memory:" }).start();
  process.exit();`;

const commands = {
  "bare Node": evaluate(""),
  "agentmatic --help": ["dist/bin/agentmatic.js", "--help"],
  "importing agentmatic": evaluate('import "agentmatic";'),
  "importing agentmatic/app": evaluate('import "agentmatic/app";'),
  "starting an app in memory": evaluate(startApp),
};

/** Starts new processes with an empty environment, so without a compile cache. */
export async function* startup(_system: System, quick: boolean): AsyncGenerator<Row> {
  const starts = quick ? 1 : 10;
  for (const [name, args] of Object.entries(commands)) {
    const time = () => {
      const startMs = performance.now();
      execFileSync(process.execPath, args, { cwd: root, env: {}, stdio: ["ignore", "ignore", "pipe"] });
      return performance.now() - startMs;
    };
    time();
    const beforeMs = cpuTimeMs(process.pid);
    const timesMs = Array.from({ length: starts }, time);
    const cpuMs = (cpuTimeMs(process.pid) - beforeMs) / starts;
    yield { case: name, "CPU ms": cpuMs, "p50 ms": percentile(timesMs, 50), peer: "bare Node" };
  }
}
