/** `throttle` and signals that start runs, while processes crash and freeze and store calls fail. */
import { expect, test } from "vitest";
import { givenSeed, isLong } from "../../../support/seed.ts";
import { RuleSimulation } from "./rule-simulation.ts";

const replayed = givenSeed();
/** In the last three, a stalled request continues after its repetition, or a repetition follows a signal that was passed on. */
const usualSeeds = isLong ? Array.from({ length: 60 }, (_, index) => index + 1) : [1, 2, 3, 7, 11, 14];
const seeds = replayed === undefined ? usualSeeds : [replayed];

test.each(seeds)("no period exceeds its rate, and each signal is handled or listed (seed %i)", async (seed) => {
  expect(await new RuleSimulation(seed).run()).toEqual([]);
});
