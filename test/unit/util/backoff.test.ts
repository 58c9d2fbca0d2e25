import { expect, test } from "vitest";
import { backoffDelayMs, exponentialDelayMs } from "../../../src/util/backoff.ts";

const policy = { initialMs: 100, maxMs: 1_000 };

test("grows by the factor up to the maximum", () => {
  expect([0, 1, 3, 4].map((retries) => exponentialDelayMs(policy, retries))).toEqual([100, 200, 800, 1_000]);
  expect(exponentialDelayMs({ ...policy, factor: 3 }, 2)).toBe(900);
});

test("stays finite when the power overflows", () => {
  expect(exponentialDelayMs(policy, 5_000)).toBe(1_000);
  expect(exponentialDelayMs({ ...policy, initialMs: 0 }, 5_000)).toBe(0);
});

test.each([
  { draw: 0, byDefault: 500, centered: 750 },
  { draw: 0.75, byDefault: 875, centered: 1_125 },
])("applies jitter after the maximum (random number $draw)", ({ draw, byDefault, centered }) => {
  const random = { next: () => draw };
  expect(backoffDelayMs(policy, 10, random)).toBe(byDefault);
  expect(backoffDelayMs({ ...policy, jitter: [0.75, 1.25] }, 10, random)).toBe(centered);
});
