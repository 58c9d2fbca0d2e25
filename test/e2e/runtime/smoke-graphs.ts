/** The graphs of smoke.test.ts. The worker that begins a run of `steps` kills itself after five of them. */
import { readFileSync } from "node:fs";
import process from "node:process";
import { setInterval } from "node:timers";
import type { ExecutionLogLine } from "../../fixtures/graphs.ts";

export { echo, fan, steps } from "../../fixtures/graphs.ts";

// This timer shares its event loop with the steps' longer pauses, so the run cannot outpace it on a loaded machine.
setInterval(() => {
  const ends = readFileSync(process.env.AGENTMATIC_WITNESS!, { encoding: "utf8", flag: "a+" })
    .split("\n")
    .slice(0, -1)
    .map((line): ExecutionLogLine => JSON.parse(line))
    .filter(({ node, at }) => node === "step" && at === "end");
  if (ends.length >= 5 && ends[0]!.pid === process.pid) process.kill(process.pid, "SIGKILL");
}, 10).unref();
