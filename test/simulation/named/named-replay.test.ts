import { expect, test } from "vitest";
import { isLong, replayable, scaled } from "../../support/seed.ts";
import { checkProgram, emptyCoverage } from "./check-program.ts";

const programCount = scaled(10, 2_000);

test(
  "generated programs behave as plain code does, under crashes, retries and every order of answers",
  () =>
    replayable(async (random) => {
      const coverage = emptyCoverage();
      for (let count = 0; count < programCount; count++) await checkProgram(random, 3, coverage);
      const { refusals: _, ...counts } = coverage;
      expect(Object.entries(counts).filter(([, count]) => count === 0)).toEqual([]);
    }),
  isLong ? 3_600_000 : 300_000,
);
