import { expect, it } from "vitest";
import { START } from "../../../../src/engine/graph/execution-plan.ts";
import { dagreLayout } from "../../../../src/engine/picture/layout/dagre-layout.ts";
import { drawSvg } from "../../../../src/engine/picture/mod.ts";
import { graphOf } from "./chart-fixtures.ts";

/** Lays out a chain in which every node also has an edge back to the first. */
function layOutChainWithBackEdges(length: number) {
  const nodes = Array.from({ length }, () => ({ width: 56, height: 34 }));
  const label = { width: 0, height: 0 };
  const edges = nodes.slice(1).flatMap((_, index) => [
    { from: index, to: index + 1, label },
    { from: index + 1, to: 0, label },
  ]);
  return dagreLayout(nodes, edges);
}

it("uses dagre for a small graph, but not for one with many long edges", () => {
  expect(layOutChainWithBackEdges(10)?.centres).toHaveLength(10);
  expect(layOutChainWithBackEdges(80)).toBeUndefined();
});

it("draws a chain that would overflow dagre's stack", () => {
  const edges = Array.from(
    { length: 3_000 },
    (_, index) => [index === 0 ? START : `n${index - 1}`, `n${index}`] as const,
  );
  const svg = drawSvg(graphOf(edges));
  expect(svg.match(/class="agm-name"/g)).toHaveLength(3_002);
  expect(svg.match(/marker-end/g)).toHaveLength(3_001);
  expect(svg).not.toContain("NaN");
});
