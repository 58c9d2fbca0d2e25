/** Unmodified LangGraph.js graphs, wrapped so that a worker can serve them. */
import { appendFileSync, existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Annotation, END, interrupt, type LangGraphRunnableConfig, START, StateGraph } from "@langchain/langgraph";
import { fromLangGraph } from "../../../adapters/langgraph/mod.ts";

const State = Annotation.Root({
  log: Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] }),
  n: Annotation<number>(),
  to: Annotation<number>(),
  /** The step that blocks until the file `gate` exists. */
  holdAt: Annotation<number>(),
  gate: Annotation<string>(),
  /** The file that logs the start and end of each step. */
  logFile: Annotation<string>(),
});

/** Counts up to `to`, emitting a custom event at each step. */
const counter = new StateGraph(State)
  .addNode("step", async ({ n = 0, holdAt, gate, logFile }, config: LangGraphRunnableConfig) => {
    appendFileSync(logFile, `start ${n + 1} ${process.pid}\n`);
    config.writer?.({ step: n + 1 });
    while (n + 1 === holdAt && !existsSync(gate)) await sleep(10, undefined, { signal: config.signal ?? undefined });
    appendFileSync(logFile, `end ${n + 1} ${process.pid}\n`);
    return { n: n + 1, log: [`${n + 1}`] };
  })
  .addEdge(START, "step")
  .addConditionalEdges("step", ({ n, to }) => (n < to ? "step" : END))
  .compile();

/** Interrupts in two parallel nodes. */
const asker = new StateGraph(State)
  .addNode("left", () => ({ log: [`left ${interrupt("left?")}`] }))
  .addNode("right", () => ({ log: [`right ${interrupt("right?")}`] }))
  .addNode("last", () => ({ log: ["last"] }))
  .addEdge(START, "left")
  .addEdge(START, "right")
  .addEdge(["left", "right"], "last")
  .addEdge("last", END)
  .compile();

export const compiled = { counter, asker };
export const graphs = [fromLangGraph(counter, { name: "counter" }), fromLangGraph(asker, { name: "asker" })];
