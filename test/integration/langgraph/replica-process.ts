/**
 * An application replica that invokes a LangGraph.js graph on each SIGUSR2.
 * Usage: `replica-process.ts <store URL> <name> [hold]`.
 *
 * Prints `ready` at startup, `in b` during an invocation, and `done <log>` or `failed <code>` after it. With `hold`,
 * node b waits for another SIGUSR2.
 */
import { once } from "node:events";
import { Annotation, END, START, StateGraph } from "@langchain/langgraph";
import { AgentmaticSaver } from "../../../adapters/langgraph/mod.ts";
import { openStore } from "../../../adapters/open-store/open-store-from-url.ts";

const [url = "", name = "", hold] = process.argv.slice(2);
const print = (text: string) => process.stdout.write(`${text}\n`);
const nextSignal = () => once(process, "SIGUSR2");
// SIGUSR2 would end the process without a listener. The timer keeps it alive between signals.
process.on("SIGUSR2", () => {});
setInterval(() => {}, 60_000);

const store = await openStore(url);
await store.setup();
const state = Annotation.Root({
  log: Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] }),
});
const graph = new StateGraph(state)
  .addNode("a", () => ({ log: [`${name}a`] }))
  .addNode("b", async () => {
    const released = hold ? nextSignal() : undefined;
    print("in b");
    await released;
    return { log: [`${name}b`] };
  })
  .addNode("c", () => ({ log: [`${name}c`] }))
  .addEdge(START, "a")
  .addEdge("a", "b")
  .addEdge("b", "c")
  .addEdge("c", END)
  .compile({ checkpointer: new AgentmaticSaver(store) });

for (let next = nextSignal(), first = true; ; first = false) {
  if (first) print("ready");
  await next;
  try {
    const config = { configurable: { thread_id: "shared" }, durability: "sync" } as const;
    const { log } = await graph.invoke({ log: [name] }, config);
    next = nextSignal();
    print(`done ${log.join(" ")}`);
  } catch (error) {
    next = nextSignal();
    print(`failed ${(error as { code?: string }).code ?? error}`);
  }
}
