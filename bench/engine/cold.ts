/**
 * A process that starts, imports the library, builds a graph of two nodes, runs it, prints the result and ends.
 *
 * Measured: milliseconds from the call that starts the process until it has ended, its files in the system's cache. Ours
 * is the built package, imported by its name, on Node unless the row says otherwise. Not measured: the first start after
 * installing, bundled programs.
 *
 * Two things outside of the package can each take longer than all of it. `NODE_EXTRA_CA_CERTS` has certificates read at every
 * start, so no process here inherits it. And a Node that is built without its startup snapshot, as conda-forge's is, compiles
 * its own library first: that is said above the table.
 */
import { execFile } from "node:child_process";
import { join } from "node:path";
import process from "node:process";
import { promisify } from "node:util";
import { buildIfNeeded } from "../../scripts/build.ts";
import { type RuntimeName, runtimes } from "../../test/support/runtimes.ts";
import { type Contender, timed } from "./rounds.ts";
import type { Workload } from "./workload.ts";

const run = promisify(execFile);
const env = { ...process.env, NODE_EXTRA_CA_CERTS: undefined };
const hasSnapshot = Reflect.get(process.config.variables, "node_use_node_snapshot") === true;

export const cold: Workload = {
  name: "cold",
  title: `Cold start to the result of a graph of two nodes${hasSnapshot ? "" : ", on a Node without its startup snapshot"}`,
  unit: "ms",
  aims: [
    { what: "ms on Node", most: 120, of: (median) => median("agentmatic") },
    { what: "ms on Deno", most: 120, of: (median) => median("agentmatic on Deno") },
    { what: "ms on Bun", most: 120, of: (median) => median("agentmatic on Bun") },
    // Without its snapshot Node takes longer than that for the bare process alone.
    {
      what: "times a bare process, on Node: as 120 ms of 41",
      most: 2.93,
      of: (median) => median("agentmatic") / median("plain calls"),
    },
  ],
  async contenders() {
    const { ok, output } = await buildIfNeeded();
    if (!ok) throw new Error(`the package does not build: ${output}`);
    return [
      start("plain calls", "plain"),
      start("agentmatic", "agentmatic"),
      start("agentmatic, memory saver", "agentmatic-memory"),
      start("agentmatic on Deno", "agentmatic", "deno"),
      start("agentmatic on Bun", "agentmatic", "bun"),
      start("LangGraph.js", "langgraph"),
    ];
  },
};

function start(name: string, file: string, on: RuntimeName = "node"): Contender {
  const program = join(import.meta.dirname, "cold", `${file}.mjs`);
  const { cmd, args } = runtimes()
    .find((runtime) => runtime.name === on)!
    .command([program]);
  const sample = () =>
    timed(async () => {
      const { stdout } = await run(cmd, args, { env });
      if (stdout.trim() !== "2") throw new Error(`${file} printed ${stdout}`);
    });
  return { name, sample };
}
