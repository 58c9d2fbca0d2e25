import { expect, test } from "vitest";
import { torture } from "../simulation/cluster/torture.ts";
import { checkProgram, emptyCoverage } from "../simulation/named/check-program.ts";
import { generator } from "../support/seed.ts";

/** The simulations' own test files count their seeds from 1, so no history runs twice. */
const seed = 0;

test("every accepted run finishes exactly once in a simulated cluster with faults", async () => {
  const { problems, starts } = await torture(seed);
  expect(problems).toEqual([]);
  expect(starts).toBeGreaterThan(10);
});

test("a generated program behaves as plain code does, under crashes", async () => {
  const coverage = emptyCoverage();
  await checkProgram(generator(seed), 3, coverage);
  expect(coverage.crashes).toBeGreaterThan(0);
});
