import { execFileSync } from "node:child_process";
import process from "node:process";
import { root } from "../../../scripts/command.ts";
import type { System } from "../harness/deployment.ts";
import { cpuTimeMs } from "../harness/process-stats.ts";
import type { Row } from "../harness/report.ts";

const evaluate = (code: string) => ["--input-type=module", "--eval", code];
const startApp = `import { workflow } from "agentmatic";
  import { createApp } from "agentmatic/app";
  await createApp({ graphs: { job: workflow("job", () => 1) }, store: "memory:" }).start();
  process.exit();`;

const commands = {
  "bare Node": ["--eval", "0"],
  "agentmatic --help": ["dist/bin/agentmatic.js", "--help"],
  "importing agentmatic": evaluate('import "agentmatic";'),
  "importing agentmatic/app": evaluate('import "agentmatic/app";'),
  "starting an app in memory": evaluate(startApp),
};

/** Starts new processes with an empty environment, so without a compile cache. */
export async function* startup(system: System, quick: boolean): AsyncGenerator<Row> {
  const starts = quick ? 1 : 10;
  for (const [name, args] of Object.entries(commands)) {
    startRepeatedly(system, args, 1);
    const [beforeMs, startMs] = [cpuTimeMs(process.pid), performance.now()];
    startRepeatedly(system, args, starts);
    const wallMs = (performance.now() - startMs) / starts;
    yield { case: name, "CPU ms": (cpuTimeMs(process.pid) - beforeMs) / starts, "wall ms": wallMs, peer: "bare Node" };
  }
}

/** A shell starts them, because forking this large process would add the same cost to every row and flatter the ratios. */
function startRepeatedly({ release = root }: System, args: readonly string[], times: number): void {
  const script = Array.from({ length: times }, () => '"$0" "$@"').join(" && ");
  execFileSync("/bin/sh", ["-c", script, process.execPath, ...args], { cwd: release, env: {}, stdio: "pipe" });
}
