/** Random charts and sample graphs for the drawing tests. */
import fc from "fast-check";
import { END, START } from "../../../../src/engine/graph/execution-plan.ts";
import { Annotation } from "../../../../src/engine/graph/state/channels.ts";
import type { Chart, Line, Shape } from "../../../../src/engine/picture/graph-to-chart.ts";
import type { CompiledGraph } from "../../../../src/sdk/state-graph/compiled-graph.ts";
import { StateGraph } from "../../../../src/sdk/state-graph/state-graph.ts";

/** Names that contain markup, quotes, Mermaid keywords, or wide or invisible characters. */
export const oddNames: readonly string[] = [
  "<script>alert(1)</script>",
  "</text></svg><img src=x onerror=alert(1)>",
  "\"quoted\" & 'single' &amp; &#60;",
  'a"] --> b["c',
  "中文节点名称",
  "👩‍👩‍👧 family 🇫🇷",
  "عربي \u202eevil",
  "lone \ud800 surrogate \u0000 \u001b[31m",
  "end",
  "END",
  "graph",
  "subgraph x",
  "style a",
  "classDef",
  "default",
  "click",
  "_self",
  "_parent",
  "_top",
  "_blank",
  "_under_ *star* `tick` ~tilde~",
  "__proto__",
  "constructor",
  "1. list",
  "- dash",
  "+ plus",
  "$x {{y}} %%{init: {}}%%",
  "$$x$$",
  "fa-user; b-->c",
  "a\\",
  "x",
  "o",
  "v",
  "   ",
  "-",
  "very long name ".repeat(40).trim(),
];

const name = fc.oneof(
  fc.constantFrom(...oddNames),
  fc.string({ unit: "grapheme", minLength: 1, maxLength: 50 }),
  fc.string({ unit: "binary", minLength: 1, maxLength: 20 }),
);

/** Generates valid node names. */
export const nodeNames: fc.Arbitrary<string[]> = fc
  .uniqueArray(name, { minLength: 1, maxLength: 12 })
  .map((names) => names.filter((node) => !/[\n|#:]/.test(node) && node !== START && node !== END));

const notes = fc.constantFrom<readonly string[]>([], [], ["next"], ["failed", "deferred", "stops before and after"]);
const kinds = fc.constantFrom<Shape["kind"]>("node", "node", "node", "node", "end", "join", "anywhere");

/** Generates charts with nested subgraphs, duplicate edges, back edges and self-loops. */
export function charts(depth = 2): fc.Arbitrary<Chart> {
  const shape = fc.record({
    name,
    kind: kinds,
    notes,
    isGraph: fc.boolean(),
    inner: depth === 0 ? fc.constant(undefined) : fc.option(charts(depth - 1), { nil: undefined, freq: 8 }),
  });
  return fc
    .array(shape, { minLength: 1, maxLength: depth === 2 ? 24 : 5 })
    .chain((drafts) => {
      const index = fc.nat({ max: drafts.length - 1 });
      const line = fc.record({
        from: index,
        to: index,
        isDashed: fc.boolean(),
        label: fc.option(name, { nil: undefined }),
      });
      return fc.tuple(fc.constant(drafts), fc.array(line, { maxLength: drafts.length * 3 }));
    })
    .map(([drafts, lines]) => ({
      name: "random",
      shapes: drafts.map(({ inner, ...draft }, index): Shape => {
        const shape = { ...draft, id: `${index}`, kind: index === 0 ? ("start" as const) : draft.kind };
        return inner && shape.kind === "node" ? { ...shape, isGraph: true, inner } : shape;
      }),
      lines: lines
        // A join always leads to a node, so it has no self-loop.
        .filter(({ from, to }) => from !== to || drafts[from]!.kind !== "join")
        .map(({ label, ...line }): Line => (label === undefined ? line : { ...line, label })),
    }));
}

const noop = (): object => ({});
const state = { x: Annotation<unknown> };

/** A graph of nodes that do nothing. */
export function graphOf(edges: readonly (readonly [string, string])[], title = "graph"): CompiledGraph {
  const graph = new StateGraph(state);
  const names = new Set(edges.flat().filter((node) => node !== START && node !== END));
  graph.addNode([...names].map((node) => [node, noop] as const));
  for (const [from, to] of edges) graph.addEdge(from as never, to as never);
  return graph.compile({ name: title }) as unknown as CompiledGraph;
}

/** Builds a graph with two levels of subgraphs: team > research > search. */
export function nestedGraph(): CompiledGraph {
  const search = graphOf([
    [START, "query"],
    ["query", "rerank"],
    ["rerank", END],
  ]);
  const research = new StateGraph(state)
    .addNode("search", search as never)
    .addNode("cite", noop)
    .addEdge(START, "search")
    .addEdge("search", "cite")
    .addConditionalEdges("cite", () => END, { more: "search", enough: END })
    .compile();
  return new StateGraph(state)
    .addNode("supervisor", noop, { ends: ["research", "math", END] })
    .addNode("research", research as never)
    .addNode("math", noop)
    .addEdge(START, "supervisor")
    .addEdge("research", "supervisor")
    .addEdge("math", "supervisor")
    .compile({ name: "team" }) as unknown as CompiledGraph;
}
