/** `node bench/long-agents.ts [WAY...]`: the CPU time and the written bytes of an agent with 30 steps and with 300. */
import process from "node:process";
import { measureLongAgent, type Way, ways, workloads } from "../test/integration/ai-sdk/long-agents.ts";
import { markdownTable } from "./e2e/harness/report.ts";

const rows = [];
for (const way of (process.argv.length > 2 ? process.argv.slice(2) : ["plain", ...ways]) as Way[]) {
  for (const workload of workloads) {
    // The long run comes first, so that the short one does not pay for the warm-up.
    const [long, short] = [await measureLongAgent(way, workload, 300), await measureLongAgent(way, workload, 30)];
    rows.push({
      way,
      workload,
      "30 steps, CPU ms": short.cpuMs.toFixed(0),
      "300 steps, CPU ms": long.cpuMs.toFixed(0),
      "CPU ratio": (long.cpuMs / short.cpuMs).toFixed(1),
      "30 steps, kB": (short.bytes / 1_000).toFixed(0),
      "300 steps, kB": (long.bytes / 1_000).toFixed(0),
      "bytes ratio": way === "plain" ? "" : (long.bytes / short.bytes).toFixed(1),
    });
  }
}
console.log("One tool call in each step, in an app on a MemorySaver. `plain` is the AI SDK by itself.");
console.log(markdownTable(rows));
