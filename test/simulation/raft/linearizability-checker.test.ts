// Tests the checker on known histories, and against brute force on small random ones.
import { expect, test } from "vitest";
import { replayable } from "../../support/seed.ts";
import { findViolation, type Model, type Operation } from "./sim/linearizability-checker.ts";

/** A register operation: a number is a write and `undefined` is a read. */
type Write = number | undefined;
const register: Model<number, Write, number> = {
  initial: 0,
  step: (state, written, output) => {
    if (written !== undefined) return written;
    return output === undefined || output === state ? state : undefined;
  },
  key: String,
  isReadOnly: (written) => written === undefined,
};

type Row = readonly [calledAt: number, returnedAt: number, written: Write, output: number | undefined];
const operations = (rows: readonly Row[]): Operation<Write, number>[] =>
  rows.map(([calledAt, returnedAt, input, output]) => ({ calledAt, returnedAt, input, output }));

const read = undefined;
const unknown = undefined;
const never = Number.POSITIVE_INFINITY;

const good: Record<string, readonly Row[]> = {
  "an empty history": [],
  "a write followed by a read": [
    [1, 2, 5, 0],
    [3, 4, read, 5],
  ],
  "a read during a write sees the old value": [
    [1, 4, 5, 0],
    [2, 3, read, 0],
  ],
  "a read during a write sees the new value": [
    [1, 4, 5, 0],
    [2, 3, read, 5],
  ],
  "concurrent writes take effect in either order": [
    [1, 5, 5, 0],
    [2, 4, 6, 0],
    [6, 7, read, 5],
  ],
  "a write of unknown outcome that happened": [
    [1, never, 5, unknown],
    [2, 3, read, 0],
    [4, 5, read, 5],
  ],
  "a write of unknown outcome that never happened": [
    [1, never, 5, unknown],
    [2, 3, 6, 0],
    [4, 5, read, 6],
  ],
  "a write of unknown outcome that happened much later": [
    [1, never, 5, unknown],
    [2, 3, 6, 0],
    [4, 5, read, 6],
    [6, 7, read, 5],
  ],
};

const bad: Record<string, readonly Row[]> = {
  "a stale read": [
    [1, 2, 5, 0],
    [3, 4, read, 0],
  ],
  "a lost update": [
    [1, 2, 5, 0],
    [3, 4, 6, 0],
    [5, 6, read, 5],
  ],
  "a value that was never written": [[1, 2, read, 7]],
  "a read from the future": [
    [1, 2, read, 5],
    [3, 4, 5, 0],
  ],
  "two reads during a write go back in time": [
    [1, 8, 5, 0],
    [2, 3, read, 5],
    [4, 5, read, 0],
  ],
  "a write of unknown outcome that happened twice": [
    [1, never, 5, unknown],
    [2, 3, read, 5],
    [4, 5, 6, 0],
    [6, 7, read, 5],
  ],
};

test.each(Object.entries(good))("linearizable: %s", (_name, rows) => {
  expect(findViolation(operations(rows), register)).toBeUndefined();
});

test.each(Object.entries(bad))("not linearizable: %s", (_name, rows) => {
  expect(findViolation(operations(rows), register)).toBeDefined();
});

test("reports the operation that cannot be linearized", () => {
  const rows: readonly Row[] = [
    [1, 2, 5, 0],
    [3, 4, read, 0],
    [5, 6, read, 5],
  ];
  expect(findViolation(operations(rows), register)).toMatchObject({ calledAt: 3 });
});

test("checks forty concurrent reads without trying every order", () => {
  const reads = Array.from({ length: 40 }, (_, index): Row => [index, 100 + index, read, 0]);
  expect(findViolation(operations([...reads, [50, 51, read, 7]]), register)).toMatchObject({ calledAt: 50 });
});

test("agrees with a brute-force search", () =>
  replayable((random) => {
    const randomInt = (below: number) => Math.floor(random() * below);
    const counts = { good: 0, bad: 0 };
    for (let round = 0; round < 3_000; round++) {
      const history = randomHistory(randomInt);
      const expected = isLinearizableByBruteForce(history, register.initial);
      expect(findViolation(history, register) === undefined, JSON.stringify(history)).toBe(expected);
      counts[expected ? "good" : "bad"]++;
    }
    expect(Math.min(counts.good, counts.bad)).toBeGreaterThan(300);
  }));

function randomHistory(randomInt: (below: number) => number): Operation<Write, number>[] {
  const timestamps = Array.from({ length: 12 }, (_, index) => index);
  const take = () => timestamps.splice(randomInt(timestamps.length), 1)[0]!;
  return Array.from({ length: 1 + randomInt(6) }, () => {
    const [calledAt, returnedAt] = [take(), take()].sort((a, b) => a - b) as [number, number];
    const written = randomInt(2) === 0 ? undefined : 1 + randomInt(2);
    if (written !== undefined && randomInt(3) === 0) {
      return { calledAt, returnedAt: never, input: written, output: unknown };
    }
    return { calledAt, returnedAt, input: written, output: written === undefined ? randomInt(3) : 0 };
  });
}

/** Applies the definition directly: some order must respect real time and explain every output. */
function isLinearizableByBruteForce(remaining: readonly Operation<Write, number>[], state: number): boolean {
  if (remaining.every(({ output }) => output === undefined)) return true;
  return remaining.some((candidate) => {
    if (remaining.some((other) => other.returnedAt < candidate.calledAt)) return false;
    const next = register.step(state, candidate.input, candidate.output);
    const others = remaining.filter((other) => other !== candidate);
    return next !== undefined && isLinearizableByBruteForce(others, next);
  });
}
