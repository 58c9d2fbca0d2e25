// Where a LangGraph.js graph stops and how it goes on, beside what the graph does by itself.
import { Command, entrypoint, interrupt, MemorySaver } from "@langchain/langgraph";
import { expect, it } from "vitest";
import { fromLangGraph } from "../../adapters/langgraph/mod.ts";
import { MemorySaver as Store } from "../../src/checkpoint/memory.ts";
import { chain } from "./graphs.ts";

const at = { configurable: { thread_id: "t" } };
const yes = () => new Command({ resume: "yes" }) as never;

it("gives nothing of an entrypoint's last result beside its next question", async () => {
  const entry = (options = {}) => entrypoint({ name: "entry", ...options }, (n: number) => [n, interrupt("sure?")]);
  for (const graph of [
    entry({ checkpointer: new MemorySaver() }),
    fromLangGraph(entry(), { checkpointer: new Store() }),
  ]) {
    await graph.invoke(1, at);
    expect(await graph.invoke(yes(), at)).toEqual([1, "yes"]);
    expect(await graph.invoke(2, at)).toEqual({ __interrupt__: [expect.objectContaining({ value: "sure?" })] });
  }
});

it.each([
  [{ interruptBefore: ["b"] }, ["a"]],
  [{ interruptAfter: ["b"] }, ["a", "b"]],
  [{ interruptAfter: ["c"] }, ["a", "b", "c"]],
  [{ interruptAfter: "*" }, ["a"]],
])("stops at the breakpoints of a call, %o, and says so", async (stops, log) => {
  for (const graph of [
    chain(new MemorySaver()),
    fromLangGraph(chain(new MemorySaver()), { checkpointer: new Store() }),
  ]) {
    expect(await graph.invoke({ log: [] }, { ...at, ...stops } as never)).toMatchObject({ log, __interrupt__: [] });
    expect(await graph.invoke(null, at)).toEqual({ log: ["a", "b", "c"], last: "" });
  }
});
