import { describe, expect, test, vi } from "vitest";
import { Annotation, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";

const state = { text: Annotation<string>() };
const zones = { alps: ["zurich-1", "vienna-1"] };

describe.each([false, true])("a subgraph with a residency rule (checkpointer: %s)", (isStored) => {
  function setUp(subgraphRule: string, region: string) {
    const node = vi.fn(() => ({}));
    const inner = new StateGraph(state)
      .addNode("node", node)
      .addEdge(START, "node")
      .compile({ residency: subgraphRule });
    const graph = new StateGraph(state)
      .addNode("inner", inner)
      .addEdge(START, "inner")
      .compile({ region, zones, checkpointer: isStored && new MemorySaver({ region }) });
    return { node, graph };
  }

  test.each([
    ["us-east-1", ["us"]],
    ["eu-west-1", ["eu", "us"]],
  ])("does not start in %s under the rule %j", async (region, residency) => {
    const { node, graph } = setUp("eu", region);
    await expect(graph.invoke({}, { threadId: "t", residency })).rejects.toMatchObject({ code: "ResidencyViolation" });
    expect(node).not.toHaveBeenCalled();
  });

  test.each([
    ["eu", "eu", "eu-west-1"],
    ["eu", "eu-west-1", "eu-west-1"],
    ["alps", "zurich-1", "zurich-1"],
  ])("bound to %s runs under the rule %s", async (subgraphRule, residency, region) => {
    const { node, graph } = setUp(subgraphRule, region);
    await graph.invoke({}, { threadId: "t", residency });
    expect(node).toHaveBeenCalledOnce();
  });
});
