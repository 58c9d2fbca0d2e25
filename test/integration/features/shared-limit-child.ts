/**
 * Runs a rate-limited graph on a SQLite file as fast as it can, and prints the time of each call.
 * Usage: `shared-limit-child.ts <file>`.
 */
import { SqliteSaver } from "../../../adapters/sqlite/mod.ts";
import { Annotation, START, StateGraph } from "../../../src/mod.ts";

const [path = ""] = process.argv.slice(2);
const saver = new SqliteSaver({ path });
await saver.setup();
const graph = new StateGraph({ n: Annotation<number>() })
  .addNode(
    "call",
    () => {
      process.stdout.write(`call ${Date.now()}\n`);
    },
    { sharedLimit: { name: "service", requests: { perMinute: 600, burst: 20 } } },
  )
  .addEdge(START, "call")
  .compile({ name: "caller", checkpointer: saver });

const loop = async (name: string): Promise<void> => {
  for (let n = 0; ; n++) await graph.invoke({ n }, { threadId: `${process.pid}-${name}-${n}` });
};
await Promise.all(["a", "b", "c", "d"].map(loop));
