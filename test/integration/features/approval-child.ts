/**
 * Runs an approval graph on a SQLite file. Usage: `approval-child.ts <file> <command as JSON>`.
 * Prints what the nodes do, then the result as JSON on the last line.
 */
import { SqliteSaver } from "../../../adapters/sqlite/mod.ts";
import { Annotation, Command, START, StateGraph } from "../../../src/mod.ts";

const [path = "", commandJson = "{}"] = process.argv.slice(2);
const print = (text: string) => process.stdout.write(`${text}\n`);

const review = new StateGraph({ item: Annotation<string>(), verdict: Annotation<string>() })
  .addNode("read", ({ item }) => {
    print(`read ${item}`);
  })
  .addNode("judge", ({ item }, ctx) => ({ verdict: `${item} ${ctx.interrupt(`publish ${item}?`)}` }))
  .addEdge(START, "read")
  .addEdge("read", "judge")
  .compile({ name: "review" });

const graph = new StateGraph({ log: Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] }) })
  .addNode("left", async (_state, ctx) => {
    const { verdict } = await review.invoke({ item: "left" }, ctx);
    return { log: [verdict] };
  })
  .addNode("right", (_state, ctx) => {
    print(`right, attempt ${ctx.attempt}`);
    return { log: [`right ${ctx.interrupt("go right?")}`] };
  })
  .addNode("after", ({ log }) => ({ log: [`after ${log.length}`] }))
  .addEdge(START, "left")
  .addEdge(START, "right")
  .addEdge(["left", "right"], "after");

const saver = new SqliteSaver({ path });
await saver.setup();
const compiled = graph.compile({ name: "approval", checkpointer: saver });
const command = JSON.parse(commandJson) as { resume?: Record<string, unknown> };
const end = await compiled.invoke(command.resume ? new Command(command) : {}, { threadId: "t" });
print(`result ${JSON.stringify(end)}`);
