import { expect, test } from "vitest";
import { dagreLayout } from "../../../../src/engine/picture/layout/dagre-layout.ts";
import { fallbackLayout } from "../../../../src/engine/picture/layout/fallback-layout.ts";
import { routeEdges } from "../../../../src/engine/picture/layout/route-edges.ts";
import { ReadCounter } from "../../../support/measure/read-counter.ts";

/** Lays out a graph with two edges per node, and counts how often nodes and edges are read. */
function countReads(length: number): number {
  const counter = new ReadCounter();
  const label = { width: 0, height: 0 };
  const nodes = Array.from({ length }, () => counter.watch({ width: 80, height: 30 }));
  const edges = nodes.flatMap((_, to) =>
    (to === 0 ? [] : [0, to >> 1]).map((from) => counter.watch({ from, to, label })),
  );
  expect(dagreLayout(nodes, edges)).toBeUndefined();
  expect(routeEdges(nodes, edges, fallbackLayout(nodes, edges))).toHaveLength(edges.length);
  return counter.reads;
}

test("a large graph skips dagre and is laid out with linear work", () => {
  // Quadratic work would give a ratio of 100.
  expect(countReads(4_000) / countReads(400)).toBeLessThan(15);
});
