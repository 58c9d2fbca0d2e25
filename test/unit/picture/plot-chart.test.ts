import { isDeepStrictEqual } from "node:util";
import fc from "fast-check";
import { beforeEach, describe, expect, it, vi } from "vitest";
import type { Chart } from "../../../src/picture/chart.ts";
import { dagreLayout } from "../../../src/picture/layout/dagre-layout.ts";
import { type Area, type Direction, type Plot, plotChart } from "../../../src/picture/layout/plot-chart.ts";
import type { Point } from "../../../src/picture/layout/types.ts";
import { charts } from "./chart-fixtures.ts";

vi.mock("../../../src/picture/layout/dagre-layout.ts", { spy: true });

const directions = fc.constantFrom<Direction>("TB", "LR");
/** Allows for floating-point error in coordinates. */
const slack = 0.01;

/** Returns the violations in one nesting level. Calling `expect` for each pair of boxes would be too slow. */
type Check = (plot: Plot, chart: Chart) => readonly unknown[];

function everyLevel(plot: Plot, chart: Chart, check: Check): unknown[] {
  const inside = plot.boxes.flatMap(({ inner, shape }) => (inner ? everyLevel(inner.plot, shape.inner!, check) : []));
  return [...check(plot, chart), ...inside];
}

function property(check: Check): void {
  fc.assert(
    fc.property(charts(), directions, (chart, direction) => {
      expect(everyLevel(plotChart(chart, direction), chart, check)).toEqual([]);
    }),
    { numRuns: 100 },
  );
}

describe.each(["dagre", "fallback"])("a plot with the %s layout", (algorithm) => {
  beforeEach(() => {
    vi.mocked(dagreLayout).mockReset();
    if (algorithm === "fallback") vi.mocked(dagreLayout).mockReturnValue(undefined);
  });

  it("has every shape and every line", () => {
    property((plot, chart) => {
      const shapes = plot.boxes.map(({ shape }) => shape);
      const ways = (lines: Chart["lines"]): string[] => lines.map(({ from, to }) => `${from} ${to}`).sort();
      // A shape's self-loops are merged into one.
      const isFirst = (way: string, at: number, all: readonly string[]): boolean => {
        const [from, to] = way.split(" ");
        return from !== to || all.indexOf(way) === at;
      };
      const wanted = ways(chart.lines).filter(isFirst);
      const drawn = ways(plot.lines.map(({ line }) => line));
      return [
        ...chart.shapes.filter((shape, at) => shapes[at] !== shape),
        ...(isDeepStrictEqual(drawn, wanted) ? [] : [{ drawn, wanted }]),
      ];
    });
  });

  it("keeps boxes apart, and subgraphs inside their boxes", () => {
    property(({ boxes }) =>
      boxes.flatMap((one, at) => {
        const near = boxes.slice(at + 1).filter((other) => overlap(one, other, -8));
        if (!one.inner) return near;
        const { x, y, plot } = one.inner;
        return isWithin({ x, y, width: plot.width, height: plot.height }, one) ? near : [...near, one];
      }),
    );
  });

  it("keeps labels off boxes and off each other", () => {
    property(({ boxes, lines }) => {
      const labels = lines.flatMap(({ label }) => (label ? [label] : []));
      return labels.flatMap((label, at) => [
        ...boxes.filter((box) => overlap(label, box, slack)),
        ...labels.slice(at + 1).filter((other) => overlap(label, other, slack)),
      ]);
    });
  });

  it("keeps everything on its canvas", () => {
    property(({ width, height, boxes, lines }) => {
      const canvas = { x: 0, y: 0, width, height };
      return [
        ...boxes.filter((box) => !isWithin(box, canvas)),
        ...lines.flatMap(({ label }) => (label && !isWithin(label, canvas) ? [label] : [])),
        // A Bézier curve stays within its control points.
        ...lines.flatMap(({ curve }) => curve.filter((point) => !isOn(point, canvas))),
      ];
    });
  });

  it("draws lines from border to border without crossing a box", () => {
    property(({ boxes, lines }) =>
      lines.flatMap(({ line, curve }) => {
        const points = along(curve);
        return [
          ...(isOnBorder(curve[0]!, boxes[line.from]!) ? [] : [line]),
          ...(isOnBorder(curve.at(-1)!, boxes[line.to]!) ? [] : [line]),
          ...boxes.filter((box) => points.some((point) => isOn(point, box, -0.5))),
        ];
      }),
    );
  });

  it("is deterministic", () => {
    fc.assert(
      fc.property(charts(), directions, (chart, direction) => {
        expect(plotChart(structuredClone(chart), direction)).toEqual(plotChart(chart, direction));
      }),
      { numRuns: 30 },
    );
  });

  it("aligns a chain in one column", () => {
    const shapes = ["start", "fetch", "a much longer name", "end"].map((name) => ({
      id: name,
      name,
      kind: "node" as const,
      notes: [],
      isGraph: false,
    }));
    const lines = [0, 1, 2].map((from) => ({ from, to: from + 1, isDashed: false }));
    const { boxes } = plotChart({ name: "chain", shapes, lines }, "TB");
    expect(new Set(boxes.map(({ x, width }) => Math.round((x + width / 2) * 10))).size).toBe(1);
    expect(boxes.map(({ y }) => y)).toEqual(boxes.map(({ y }) => y).toSorted((a, b) => a - b));
  });
});

function overlap(one: Area, other: Area, by: number): boolean {
  const wide = Math.min(one.x + one.width, other.x + other.width) - Math.max(one.x, other.x);
  const high = Math.min(one.y + one.height, other.y + other.height) - Math.max(one.y, other.y);
  return wide > by && high > by;
}

function isWithin(inside: Area, { x, y, width, height }: Area): boolean {
  const right = inside.x + inside.width <= x + width + slack;
  return inside.x >= x - slack && inside.y >= y - slack && right && inside.y + inside.height <= y + height + slack;
}

function isOn(point: Point, { x, y, width, height }: Area, by: number = slack): boolean {
  return point.x >= x - by && point.x <= x + width + by && point.y >= y - by && point.y <= y + height + by;
}

function isOnBorder(point: Point, area: Area): boolean {
  return isOn(point, area) && !isOn(point, area, -slack);
}

/** Samples each Bézier segment at eight intervals. */
function along(curve: readonly Point[]): Point[] {
  const points: Point[] = [];
  for (let at = 0; at + 3 < curve.length; at += 3) {
    const [a, b, c, d] = curve.slice(at, at + 4) as [Point, Point, Point, Point];
    for (let step = 0; step <= 8; step++) {
      const t = step / 8;
      const mix = (key: "x" | "y"): number =>
        (1 - t) ** 3 * a[key] + 3 * (1 - t) ** 2 * t * b[key] + 3 * (1 - t) * t ** 2 * c[key] + t ** 3 * d[key];
      points.push({ x: mix("x"), y: mix("y") });
    }
  }
  return points;
}
