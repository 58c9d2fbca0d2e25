// @isolate It mocks a module.
import { isDeepStrictEqual } from "node:util";
import fc from "fast-check";
import { beforeEach, describe, expect, it, vi } from "vitest";
import type { Chart } from "../../../../src/engine/picture/graph-to-chart.ts";
import { dagreLayout } from "../../../../src/engine/picture/layout/dagre-layout.ts";
import {
  type Area,
  type Direction,
  type Plot,
  plotChart,
} from "../../../../src/engine/picture/layout/flowchart-pixel-layout.ts";
import type { Point } from "../../../../src/engine/picture/layout/types.ts";
import { isLong } from "../../../support/seed.ts";
import { charts } from "./chart-fixtures.ts";

vi.mock("../../../../src/engine/picture/layout/dagre-layout.ts", { spy: true });

const directions = fc.constantFrom<Direction>("TB", "LR");
/** Allows for floating-point error in coordinates. */
const tolerance = 0.01;

/** Returns the violations in one nesting level. Calling `expect` for each pair of boxes would be too slow. */
type Check = (plot: Plot, chart: Chart) => readonly unknown[];

function everyLevel(plot: Plot, chart: Chart, check: Check): unknown[] {
  const inside = plot.boxes.flatMap(({ inner, shape }) => (inner ? everyLevel(inner.plot, shape.inner!, check) : []));
  return [...check(plot, chart), ...inside];
}

function expectNoViolations(check: Check): void {
  fc.assert(
    fc.property(charts(), directions, (chart, direction) => {
      expect(everyLevel(plotChart(chart, direction), chart, check)).toEqual([]);
    }),
    { numRuns: isLong ? 100 : 25 },
  );
}

describe.each(["dagre", "fallback"])("a plot with the %s layout", (algorithm) => {
  beforeEach(() => {
    vi.mocked(dagreLayout).mockReset();
    if (algorithm === "fallback") vi.mocked(dagreLayout).mockReturnValue(undefined);
  });

  it("has every shape and every line", () => {
    expectNoViolations((plot, chart) => {
      const shapes = plot.boxes.map(({ shape }) => shape);
      const edgeKeys = (lines: Chart["lines"]): string[] => lines.map(({ from, to }) => `${from} ${to}`).sort();
      // A shape's self-loops are merged into one.
      const isFirst = (key: string, index: number, all: readonly string[]): boolean => {
        const [from, to] = key.split(" ");
        return from !== to || all.indexOf(key) === index;
      };
      const wanted = edgeKeys(chart.lines).filter(isFirst);
      const drawn = edgeKeys(plot.lines.map(({ line }) => line));
      return [
        ...chart.shapes.filter((shape, index) => shapes[index] !== shape),
        ...(isDeepStrictEqual(drawn, wanted) ? [] : [{ drawn, wanted }]),
      ];
    });
  });

  it("keeps boxes apart, and subgraphs inside their boxes", () => {
    expectNoViolations(({ boxes }) =>
      boxes.flatMap((area, index) => {
        const near = boxes.slice(index + 1).filter((other) => overlap(area, other, -8));
        if (!area.inner) return near;
        const { x, y, plot } = area.inner;
        return isWithin({ x, y, width: plot.width, height: plot.height }, area) ? near : [...near, area];
      }),
    );
  });

  it("keeps labels off boxes and off each other", () => {
    expectNoViolations(({ boxes, lines }) => {
      const labels = lines.flatMap(({ label }) => (label ? [label] : []));
      return labels.flatMap((label, index) => [
        ...boxes.filter((box) => overlap(label, box, tolerance)),
        ...labels.slice(index + 1).filter((other) => overlap(label, other, tolerance)),
      ]);
    });
  });

  it("keeps everything on its canvas", () => {
    expectNoViolations(({ width, height, boxes, lines }) => {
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
    expectNoViolations(({ boxes, lines }) =>
      lines.flatMap(({ line, curve }) => {
        const points = sampleCurve(curve);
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
      { numRuns: isLong ? 30 : 10 },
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

function overlap(area: Area, other: Area, margin: number): boolean {
  const wide = Math.min(area.x + area.width, other.x + other.width) - Math.max(area.x, other.x);
  const high = Math.min(area.y + area.height, other.y + other.height) - Math.max(area.y, other.y);
  return wide > margin && high > margin;
}

function isWithin(inside: Area, { x, y, width, height }: Area): boolean {
  const right = inside.x + inside.width <= x + width + tolerance;
  return (
    inside.x >= x - tolerance &&
    inside.y >= y - tolerance &&
    right &&
    inside.y + inside.height <= y + height + tolerance
  );
}

function isOn(point: Point, { x, y, width, height }: Area, margin: number = tolerance): boolean {
  return (
    point.x >= x - margin && point.x <= x + width + margin && point.y >= y - margin && point.y <= y + height + margin
  );
}

function isOnBorder(point: Point, area: Area): boolean {
  return isOn(point, area) && !isOn(point, area, -tolerance);
}

/** Samples each Bézier segment at eight intervals. */
function sampleCurve(curve: readonly Point[]): Point[] {
  const points: Point[] = [];
  for (let index = 0; index + 3 < curve.length; index += 3) {
    const [a, b, c, d] = curve.slice(index, index + 4) as [Point, Point, Point, Point];
    for (let step = 0; step <= 8; step++) {
      const t = step / 8;
      const mix = (key: "x" | "y"): number =>
        (1 - t) ** 3 * a[key] + 3 * (1 - t) ** 2 * t * b[key] + 3 * (1 - t) * t ** 2 * c[key] + t ** 3 * d[key];
      points.push({ x: mix("x"), y: mix("y") });
    }
  }
  return points;
}
