import { describe, expect, it } from "vitest";
import { Command } from "../../../../src/engine/graph/command.ts";
import { END, START } from "../../../../src/engine/graph/execution-plan.ts";
import { Annotation } from "../../../../src/engine/graph/state/channels.ts";
import { drawMermaid, drawSvg } from "../../../../src/engine/picture/mod.ts";
import { collectMarks, type PictureState } from "../../../../src/engine/picture/node-status-marks.ts";
import { StateGraph } from "../../../../src/sdk/state-graph/state-graph.ts";
import { MemorySaver } from "../../../../src/storage/checkpoint/memory/memory-saver.ts";
import { invalidField } from "../../../support/error-matchers.ts";
import { graphOf, nestedGraph } from "./chart-fixtures.ts";

const state = { x: Annotation<unknown> };

function marks(picture: PictureState): Record<string, string> {
  return Object.fromEntries(collectMarks(nestedGraph().plan, picture).all);
}

describe("marks", () => {
  it("come from lists of node names, with paths for subgraph nodes", () => {
    expect(marks({ next: ["math"], finished: ["supervisor"], failed: ["research:search:query"] })).toEqual({
      math: "current",
      supervisor: "finished",
      "research:search:query": "failed",
    });
  });

  it("show the most severe status of a node's tasks", () => {
    const tasks = [{ name: "math", result: {} }, { name: "math" }, { name: "math", interrupts: [1] }];
    expect(marks({ next: [], tasks: tasks.slice(0, 1) })).toEqual({ math: "finished" });
    expect(marks({ next: ["math"], tasks: tasks.slice(0, 2) })).toEqual({ math: "current" });
    expect(marks({ next: ["math"], tasks })).toEqual({ math: "interrupted" });
    expect(marks({ next: ["math"], tasks: [...tasks, { name: "math", error: "no" }] })).toEqual({ math: "failed" });
  });

  it("of a collapsed subgraph appear on its node", () => {
    const picture = { next: ["research:search:query"] };
    expect(drawMermaid(nestedGraph(), { state: picture })).toContain("class research current");
    const deep = drawMermaid(nestedGraph(), { state: picture, xray: true });
    expect(deep).not.toContain("class research current");
    expect(deep).toContain("class research_search_query current");
  });

  it("follow a real thread through failure, a subgraph interrupt and completion", async () => {
    let fails = true;
    const inner = new StateGraph(state)
      .addNode("check", () => ({}))
      .addNode("ask", (_state, ctx) => ({ x: ctx.interrupt("sure?") }))
      .addEdge(START, "check")
      .addEdge("check", "ask")
      .addEdge("ask", END)
      .compile();
    const graph = new StateGraph(state)
      .addNode("quick", () => ({}))
      .addNode("flaky", () => {
        if (fails) throw new Error("no");
        return {};
      })
      .addNode("approve", inner)
      .addEdge(START, "quick")
      .addEdge(START, "flaky")
      .addEdge(["quick", "flaky"], "approve")
      .addEdge("approve", END)
      .compile({ checkpointer: new MemorySaver() });
    const thread = { configurable: { thread_id: "t" } };
    const seen = async (): Promise<Record<string, string>> => {
      const snapshot = await graph.getState(thread, { subgraphs: true });
      return Object.fromEntries(collectMarks(graph.plan, snapshot!).all);
    };

    await graph.invoke({ x: 0 }, thread).catch(() => undefined);
    expect(await seen()).toEqual({ quick: "finished", flaky: "failed" });

    fails = false;
    await graph.invoke(null, thread);
    expect(await seen()).toEqual({ approve: "interrupted", "approve:ask": "interrupted" });
    const svg = drawSvg(graph, { state: (await graph.getState(thread, { subgraphs: true }))!, xray: true });
    expect(svg.match(/class="agm-box[^"]* agm-interrupted"/g)).toHaveLength(2);

    await graph.invoke(new Command({ resume: "yes" }), thread);
    expect(await seen()).toEqual({});
  });

  it.each([
    [{ next: ["nowhere"] }, invalidField("state.next", '"team"', '"nowhere"')],
    [{ next: ["research:nowhere"] }, invalidField("state.next", '"team"', '"research:nowhere"')],
    [{ next: ["math:x"] }, invalidField("state.next")],
    [{ next: "math" }, invalidField("state")],
    [{ next: [1] }, invalidField("state.next")],
    [{ next: [], failed: "math" }, invalidField("state.failed")],
    [{ next: [], tasks: [{ name: "nowhere", error: 1 }] }, invalidField("state.tasks")],
    [{ next: [], tasks: [null] }, invalidField("state.tasks")],
    [{ next: [], tasks: "math" }, invalidField("state.tasks")],
    [null, invalidField("state")],
    ["math", invalidField("state")],
  ])("reject %j", (given, error) => {
    expect(() => marks(given as unknown as PictureState)).toThrow(error);
  });
});

describe("options", () => {
  it.each([
    [{ direction: "UP" }, "direction"],
    [{ title: 1 }, "title"],
    [{ xray: -1 }, "xray"],
    [{ xray: "yes" }, "xray"],
    [{ xray: 1.5 }, "xray"],
  ])("reject %j", (options, field) => {
    const wrong = invalidField(field);
    expect(() => drawSvg(nestedGraph(), options as never)).toThrow(wrong);
    expect(() => drawMermaid(nestedGraph(), options as never)).toThrow(wrong);
  });

  it.each([undefined, null, "graph", {}, { plan: 1 }])("reject %j as a graph", (graph) => {
    expect(() => drawSvg(graph as never)).toThrow(invalidField("graph"));
  });
});

describe("getGraphAsync", () => {
  it("returns nodes and edges, and draws Mermaid and SVG", async () => {
    const graph = nestedGraph();
    const drawable = await graph.getGraphAsync();
    expect(Object.keys(drawable.nodes)).toEqual(["__start__", "supervisor", "research", "math", "__end__"]);
    expect(drawable.edges).toContainEqual({ source: "supervisor", target: "math", conditional: true });
    expect(drawable.drawMermaid()).toBe(drawMermaid(graph));
    expect(drawable.drawSvg({ direction: "LR" })).toBe(drawSvg(graph, { direction: "LR" }));
    expect(JSON.parse(JSON.stringify(drawable)).edges).toHaveLength(drawable.edges.length);
  });

  it("expands subgraphs with xray", async () => {
    const drawable = await nestedGraph().getGraphAsync({ xray: true });
    expect(drawable.nodes["research:search:query"]).toEqual({
      id: "research:search:query",
      name: "query",
      kind: "node",
    });
    expect(drawable.edges).toContainEqual({
      source: "research:cite",
      target: "research:search",
      data: "more",
      conditional: true,
    });
    expect(drawable.drawMermaid()).toContain("subgraph research_search");
    await expect(graphOf([[START, "a"]]).getGraphAsync({ xray: -1 })).rejects.toThrow(invalidField("xray"));
  });
});
