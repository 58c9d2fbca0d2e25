/** `throttle` and signals that start runs, while processes crash and freeze and store calls fail. */
import { expect, test } from "vitest";
import { givenSeed, isLong } from "../../../support/seed.ts";
import { RuleSimulation } from "./rule-simulation.ts";

const replayed = givenSeed();
const seeds = replayed === undefined ? Array.from({ length: isLong ? 60 : 3 }, (_, index) => index + 1) : [replayed];

test.each(seeds)("no period exceeds its rate, and each signal is handled or listed (seed %i)", async (seed) => {
  expect(await new RuleSimulation(seed).run()).toEqual([]);
});
