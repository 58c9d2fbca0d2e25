/** If a reducer rejects a node's write, resuming must recompute the result instead of replaying it. */
import { describe, expect, it } from "vitest";
import { Annotation, MemorySaver, type NodeContext, START, StateGraph } from "../../../../src/mod.ts";
import { thread } from "../helpers.ts";

const answerChannel = () =>
  Annotation<string, string>({
    reducer: (_before, update) => {
      if (update === "bad") throw new Error("bad answer");
      return update;
    },
    default: () => "",
  });

type Work = (state: unknown, ctx: NodeContext) => Promise<object> | object;

/** Runs `work` against a reducer that rejects "bad", optionally in parallel with a second node. */
function buildGraph(work: Work, hasSibling: boolean, policies = {}) {
  const graph = new StateGraph({ answer: answerChannel(), other: Annotation<number>() })
    .addNode("ask", work, policies)
    .addEdge(START, "ask");
  const all = hasSibling ? graph.addNode("side", () => ({ other: 1 })).addEdge(START, "side") : graph;
  return all.compile({ checkpointer: new MemorySaver() });
}

function flakyModel() {
  let asked = 0;
  const ask = () => ({ answer: ++asked === 1 ? "bad" : "fine" });
  const graph = new StateGraph({ answer: Annotation<string>() })
    .addNode("ask", ask)
    .addEdge(START, "ask")
    .compile({ name: "model" });
  return { ask, graph, asked: () => asked };
}

describe.each([true, false])("a rejected write, with a parallel node: %s", (hasSibling) => {
  it("reruns the node that produced it", async () => {
    const { ask, asked } = flakyModel();
    const graph = buildGraph(ask, hasSibling);
    await expect(graph.invoke({}, thread)).rejects.toThrow("bad answer");
    expect((await graph.invoke(null, thread)).answer).toBe("fine");
    expect(asked()).toBe(2);
  });

  it("reruns the error handler that produced it", async () => {
    const graph = buildGraph(() => Promise.reject(new Error("down")), hasSibling, { errorHandler: flakyModel().ask });
    await expect(graph.invoke({}, thread)).rejects.toThrow("bad answer");
    expect((await graph.invoke(null, thread)).answer).toBe("fine");
  });

  it("does not repeat a subgraph that has finished", async () => {
    const { graph: inner, asked } = flakyModel();
    const graph = buildGraph((_state, ctx) => ctx.invoke(inner, {}) as Promise<object>, hasSibling);
    await expect(graph.invoke({}, thread)).rejects.toThrow("bad answer");
    await expect(graph.invoke(null, thread)).rejects.toThrow("bad answer");
    expect(asked()).toBe(1);
  });

  it("is replaced in the cache by the next result", async () => {
    const { ask, asked } = flakyModel();
    const graph = buildGraph(ask, hasSibling, { cachePolicy: {} });
    await expect(graph.invoke({}, thread)).rejects.toThrow("bad answer");
    expect((await graph.invoke(null, thread)).answer).toBe("fine");
    expect((await graph.invoke({}, { threadId: "another" })).answer).toBe("fine");
    expect(asked()).toBe(2);
  });
});
