// @isolate It installs a global DOM.
import fc from "fast-check";
import { beforeAll, describe, expect, it } from "vitest";
import { END, START } from "../../../../src/engine/graph/execution-plan.ts";
import { Annotation } from "../../../../src/engine/graph/state/channels.ts";
import { drawSvg } from "../../../../src/engine/picture/mod.ts";
import { StateGraph } from "../../../../src/sdk/state-graph/state-graph.ts";
import { mentioning } from "../../../support/error-matchers.ts";
import { cpuMs } from "../../../support/measure/cpu-time.ts";
import { isLong } from "../../../support/seed.ts";
import { graphOf, nestedGraph, nodeNames, oddNames } from "./chart-fixtures.ts";
import { loadParsers, type Parsers, type XmlElement } from "./parsers.ts";

const state = { x: Annotation<unknown> };
const noop = (): object => ({});

let parsers: Parsers;

beforeAll(async () => {
  parsers = await loadParsers();
}, 60_000);

function classesOf(svg: XmlElement, name: string): string {
  const group = [...svg.querySelectorAll("g")].find((element) =>
    [...element.children].some(({ tagName, textContent }) => tagName === "text" && textContent === name),
  );
  return [...group!.children].find(({ tagName }) => tagName === "rect")!.getAttribute("class")!;
}

const textsOf = (svg: XmlElement, selector: string): string[] =>
  [...svg.querySelectorAll(selector)].map(({ textContent }) => textContent);

describe("an SVG picture", () => {
  it("is deterministic and matches the expected output", () => {
    const svg = drawSvg(graphOf([[START, "a"]], "one"));
    expect(drawSvg(graphOf([[START, "a"]], "one"))).toBe(svg);
    expect(svg.replace(/<style>.*<\/style>\n/, "").split("\n")).toEqual([
      '<svg xmlns="http://www.w3.org/2000/svg" class="agm" role="img" aria-labelledby="agm-1wgdj8f-t agm-1wgdj8f-d" viewBox="0 0 131.1 214" width="131.1" height="214">',
      '<title id="agm-1wgdj8f-t">one</title>',
      '<desc id="agm-1wgdj8f-d">Graph &#34;one&#34;, 1 node. Edges: __start__ to a; a to __end__.</desc>',
      '<defs><marker id="agm-1wgdj8f-a" viewBox="0 0 9 8" refX="8.5" refY="4" markerWidth="9" markerHeight="8" markerUnits="userSpaceOnUse" orient="auto"><path class="agm-tip" d="M0.5 0.5 8.5 4 0.5 7.5 2 4z"/></marker></defs>',
      '<rect class="agm-ground" width="131.1" height="214" rx="8"/>',
      '<g><title>__start__ to a</title><path class="agm-line" d="M65.6 50L65.6 90" marker-end="url(#agm-1wgdj8f-a)"/></g>',
      '<g><title>a to __end__</title><path class="agm-line" d="M65.6 124L65.6 164" marker-end="url(#agm-1wgdj8f-a)"/></g>',
      '<g><title>__start__</title><rect class="agm-box agm-terminal" x="16" y="16" width="99.1" height="34" rx="17"/><text class="agm-name" x="65.6" y="37.5">__start__</text></g>',
      '<g><title>a</title><rect class="agm-box" x="37.6" y="90" width="56" height="34" rx="6"/><text class="agm-name" x="65.6" y="111.5">a</text></g>',
      '<g><title>__end__</title><rect class="agm-box agm-terminal" x="23.9" y="164" width="83.3" height="34" rx="17"/><text class="agm-name" x="65.6" y="185.5">__end__</text></g>',
      "</svg>",
      "",
    ]);
  });

  it("is self-contained and accessible", () => {
    const svg = drawSvg(nestedGraph(), { xray: true, title: "The team" });
    const root = parsers.readXml(svg);
    expect(root.getAttribute("role")).toBe("img");
    const [title, description] = root.getAttribute("aria-labelledby")!.split(" ");
    expect(textsOf(root, `#${title}`)).toEqual(["The team"]);
    expect(textsOf(root, `#${description}`)[0]).toMatch(/"team".*\b7\b.*__start__.*supervisor/);
    expect(svg).toContain("prefers-color-scheme:dark");
    expect(svg.replaceAll('xmlns="http://www.w3.org/2000/svg"', "")).not.toMatch(
      /https?:|<script|@import|href|url\((?!#)/,
    );
  });

  it("shows every node name and escapes markup", () => {
    fc.assert(
      fc.property(nodeNames, (names) => {
        fc.pre(names.length > 0);
        const pairs = names.map((name, index) => [names[index - 1] ?? START, name] as const);
        const svg = parsers.readXml(drawSvg(graphOf(pairs, names[0])));
        const shown = textsOf(svg, ".agm-name");
        expect(shown).toHaveLength(names.length + 2);
        names.forEach((name, index) => {
          if (/^[\w ]{1,36}$/.test(name)) expect(shown[index + 1]).toBe(name.replace(/\s+/g, " "));
        });
        const known = new Set(["svg", "title", "desc", "style", "defs", "marker", "path", "rect", "text", "g"]);
        for (const { tagName } of svg.querySelectorAll("*")) expect(known).toContain(tagName);
      }),
      { numRuns: isLong ? 60 : 25 },
    );
  });

  it.each(oddNames)("shows a node, condition and title named %j", (name) => {
    const node = name.replace(/[|#:\n]/g, " ");
    const graph = new StateGraph(state)
      .addNode(node, noop)
      .addEdge(START, node as never)
      .addConditionalEdges(node as never, () => END, Object.fromEntries([[name, END]]) as never)
      .compile({ name });
    const text = drawSvg(graph, { title: name, state: { next: [node] } });
    const svg = parsers.readXml(text);
    expect(textsOf(svg, ".agm-current")).toHaveLength(1);
    expect(textsOf(svg, ".agm-label")).toHaveLength(1);
    expect(text).not.toMatch(/[\u202a-\u202e\u2066-\u2069]/);
    // biome-ignore lint/suspicious/noControlCharactersInRegex: the test checks that they are absent
    expect(text).not.toMatch(/[\u0000-\u0009\u000b-\u001f\u007f]/);
    expect(text.isWellFormed()).toBe(true);
    expect(text.length).toBeLessThan(12_000);
  });

  it("marks finished, next, interrupted and failed nodes", () => {
    const names = ["done", "now", "asks", "broken", "other"];
    const svg = parsers.readXml(
      drawSvg(graphOf(names.map((name) => [START, name] as const)), {
        state: {
          next: ["now", "asks", "broken"],
          tasks: [
            { name: "done", result: {} },
            { name: "now" },
            { name: "asks", interrupts: [{ value: "sure?" }] },
            { name: "broken", error: { code: "NodeFailed" } },
          ],
        },
      }),
    );
    expect(names.map((name) => classesOf(svg, name))).toEqual([
      "agm-box agm-finished",
      "agm-box agm-current",
      "agm-box agm-interrupted",
      "agm-box agm-failed",
      "agm-box",
    ]);
    expect(textsOf(svg, ".agm-note").sort()).toEqual(["failed", "finished", "interrupted", "next"]);
    expect(textsOf(svg, "desc")[0]).toMatch(/: done\..*: now\..*: asks\..*: broken\./);
  });

  it("expands subgraphs to the xray depth", () => {
    const names = (xray: boolean | number): string[] =>
      textsOf(parsers.readXml(drawSvg(nestedGraph(), { xray })), ".agm-name");
    expect(names(false)).toEqual(["__start__", "supervisor", "research", "math", "__end__"]);
    expect(names(1)).toContain("search");
    expect(names(1)).not.toContain("query");
    expect(names(true)).toEqual(expect.arrayContaining(["research", "search", "query", "rerank", "cite"]));
  });

  it("has as many arrows as there are edges, and a bar for a join", () => {
    const graph = new StateGraph(state)
      .addNode("a", noop)
      .addNode("b", noop)
      .addNode("c", noop)
      .addEdge(START, "a")
      .addEdge(START, "b")
      .addEdge(["a", "b"], "c")
      .addEdge("c", END)
      .compile();
    const svg = parsers.readXml(drawSvg(graph));
    expect(textsOf(svg, ".agm-line")).toHaveLength(6);
    expect(textsOf(svg, ".agm-bar")).toHaveLength(1);
    expect(textsOf(svg, "g > title")).toEqual(expect.arrayContaining([mentioning("c", END)]));
  });

  it("draws 1,000 nodes", async () => {
    const sourcesOf = (index: number): string[] => [`n${index >> 1}`, `n${(index * 7) % index}`];
    const edges = Array.from({ length: 1_000 }, (_, index) =>
      (index === 0 ? [START] : [...new Set(sourcesOf(index))]).map((from) => [from, `n${index}`] as const),
    ).flat();
    const svg = drawSvg(graphOf(edges));
    expect(svg.match(/class="agm-name"/g)).toHaveLength(1_002);
    // Drawing takes about a second of CPU time. The limit only catches quadratic behavior.
    if (isLong) expect(await cpuMs(() => void drawSvg(graphOf(edges)))).toBeLessThan(8_000);
  });

  it("rejects an oversized graph by name", () => {
    const edges = Array.from(
      { length: 20_001 },
      (_, index) => [index === 0 ? START : `n${index - 1}`, `n${index}`] as const,
    );
    expect(() => drawSvg(graphOf(edges, "huge"))).toThrow(
      expect.objectContaining({ code: "Unsupported", message: expect.stringContaining('"huge"') }),
    );
  });
});
