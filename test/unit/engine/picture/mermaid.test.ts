// @isolate It installs a global DOM.
import fc from "fast-check";
import { beforeAll, describe, expect, it } from "vitest";
import { END, START } from "../../../../src/engine/graph/execution-plan.ts";
import { Annotation } from "../../../../src/engine/graph/state/channels.ts";
import { shorten } from "../../../../src/engine/picture/label-text.ts";
import { drawMermaid } from "../../../../src/engine/picture/mod.ts";
import { StateGraph } from "../../../../src/sdk/state-graph/state-graph.ts";
import { isLong } from "../../../support/seed.ts";
import { graphOf, nestedGraph, nodeNames, oddNames } from "./chart-fixtures.ts";
import { loadParsers, type Parsers } from "./parsers.ts";

const state = { x: Annotation<unknown> };
const noop = (): object => ({});

let parsers: Parsers;

beforeAll(async () => {
  parsers = await loadParsers();
}, 60_000);

describe("Mermaid text", () => {
  it("matches the expected output for a small graph", () => {
    const graph = new StateGraph(state)
      .addNode("agent", noop)
      .addNode("tools", noop, { defer: true })
      .addEdge(START, "agent")
      .addConditionalEdges("agent", () => END, { "call tools": "tools", __end__: END })
      .addEdge("tools", "agent")
      .compile({ name: "weather", interruptBefore: ["tools"] });
    expect(drawMermaid(graph, { state: { next: ["tools"] } })).toBe(`flowchart TB
  accDescr: Graph "weather", 2 nodes. Next: tools.
  __start__(["start"])
  agent("agent")
  tools("tools<br/><small>next · deferred · stops before</small>")
  __end__(["end"])
  __start__ --> agent
  agent -.->|"call tools"| tools
  agent -.-> __end__
  tools --> agent
  classDef current fill:#ddf4ff,stroke:#0969da,stroke-width:3px,color:#1f2328
  class tools current
`);
  });

  it("shows joins, and subgraphs with a double border", () => {
    const graph = new StateGraph(state)
      .addNode("a", noop)
      .addNode("b", graphOf([[START, "inner"]]) as never)
      .addNode("c", noop)
      .addEdge(START, "a")
      .addEdge(START, "b")
      .addEdge(["a", "b"], "c")
      .compile();
    const text = drawMermaid(graph, { direction: "LR" });
    expect(text).toContain("flowchart LR\n");
    expect(text).toContain('  b[["b"]]\n');
    expect(text).toContain('  join_0(("all"))\n  join_0 --> c\n');
    expect(text).toContain("  a --- join_0\n  b --- join_0\n");
    expect(text).not.toContain("inner");
  });

  it("omits styles with withStyles: false or without a state", () => {
    const graph = graphOf([[START, "a"]]);
    const options = { state: { next: ["a"] } };
    expect(drawMermaid(graph, options)).toContain("class a current");
    expect(drawMermaid(graph, { ...options, withStyles: false })).not.toContain("class");
    expect(drawMermaid(graph)).not.toContain("class");
  });

  it("includes every node and edge of a large graph", () => {
    const edges = Array.from(
      { length: 5_000 },
      (_, index) => [index === 0 ? START : `n ${index - 1}`, `n ${index}`] as const,
    );
    expect(drawMermaid(graphOf(edges)).split("\n")).toHaveLength(2 + 5_002 + 5_001 + 1);
  });
});

/** Returns a label as Mermaid displays it: shortened and trimmed. */
function asShown(text: string): string {
  return shorten(text, 60).trim();
}

describe("Mermaid's parser", () => {
  it("reads back nodes, labels and edges with arbitrary names", async () => {
    await fc.assert(
      fc.asyncProperty(nodeNames, fc.infiniteStream(fc.nat()), async (names, numbers) => {
        fc.pre(names.length > 0);
        const pick = (): string => names[numbers.next().value! % names.length]!;
        const graph = new StateGraph(state);
        const edges: { from: string; to: string; label: string }[] = [];
        for (const name of names) graph.addNode(name, noop, { ends: [] });
        for (const [index, name] of names.entries()) graph.addEdge((names[index - 1] ?? START) as never, name as never);
        const targets = new Map<string, Record<string, string>>();
        for (const name of new Set([pick(), pick(), pick()])) {
          const answers = Object.fromEntries([[`if ${pick()}`, pick()]]);
          targets.set(name, answers);
          graph.addConditionalEdges(name as never, (() => END) as never, answers as never);
        }
        for (const [from, answers] of targets)
          for (const [label, to] of Object.entries(answers)) edges.push({ from, to, label });
        const read = await parsers.readMermaid(drawMermaid(graph.compile()));
        const texts = [...read.vertices.values()].map(({ text }) => text);
        const last = names.at(-1)!;
        const ends = targets.has(last) ? [] : [END];
        expect(texts).toEqual(["start", ...names.map(asShown), ...ends.map(() => "end")]);
        const nameOf = new Map([...read.vertices.keys()].map((id, index) => [id, [START, ...names, ...ends][index]!]));
        const dotted = read.edges.filter(({ stroke }) => stroke === "dotted");
        expect(dotted.map(({ from, to, text }) => ({ from: nameOf.get(from), to: nameOf.get(to), text }))).toEqual(
          names
            .flatMap((name) => edges.filter(({ from }) => from === name))
            .map((edge) => ({
              from: edge.from,
              to: edge.to,
              text: asShown(edge.label),
            })),
        );
        expect(read.edges.length - dotted.length).toBe(names.length + ends.length);
      }),
      { numRuns: isLong ? 60 : 25 },
    );
  });

  it.each(oddNames)("accepts a node and title named %j", async (name) => {
    const graph = graphOf([[START, name.replace(/[|#:\n]/g, " ")]]);
    const read = await parsers.readMermaid(
      drawMermaid(graph, { title: name, state: { next: [...graph.plan.nodes.keys()] } }),
    );
    expect(read.vertices.size).toBe(3);
    expect([...read.vertices.values()][1]).toMatchObject({ classes: ["current"] });
    expect(read.description).toMatch(/^Graph "graph", 1 node. Next: /);
  });

  it.each(["", " "])("accepts an edge labelled %j", async (answer) => {
    const graph = new StateGraph(state).addNode("a", noop).addConditionalEdges(START, () => answer, { [answer]: "a" });
    const { edges } = await parsers.readMermaid(drawMermaid(graph.compile()));
    expect(edges).toContainEqual({ from: START, to: "a", text: "", stroke: "dotted" });
  });

  it("reads back nested subgraphs and their status marks", async () => {
    const waits = { next: ["search"], tasks: [{ name: "search", interrupts: [{ value: 1 }] }] };
    const text = drawMermaid(nestedGraph(), {
      xray: true,
      state: { next: ["research"], tasks: [{ name: "research", state: waits }] },
    });
    const { groups, vertices, edges } = await parsers.readMermaid(text);
    const byId = new Map(groups.map(({ id, ...group }) => [id, group]));
    expect([...byId.keys()].sort()).toEqual(["research", "research_search"]);
    expect(byId.get("research_search")!.members.toSorted()).toEqual([
      "research_search___end__",
      "research_search___start__",
      "research_search_query",
      "research_search_rerank",
    ]);
    expect(byId.get("research")!.members).toContain("research_search");
    expect(vertices.get("research")).toEqual({ text: "research<br><small>next</small>", classes: ["current"] });
    expect(vertices.get("research_search")!.classes).toEqual(["interrupted"]);
    expect(edges).toContainEqual({ from: "supervisor", to: "research", text: "", stroke: "dotted" });
    expect(edges).toContainEqual({ from: "research_cite", to: "research_search", text: "more", stroke: "dotted" });
  });
});
