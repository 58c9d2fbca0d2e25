/** Events, `cancelOn` and declared run IDs, while processes crash and freeze and store calls fail. */
import { expect, test } from "vitest";
import { givenSeed, isLong } from "../../../support/seed.ts";
import { EventSimulation } from "./event-simulation.ts";

const replayed = givenSeed();
const seeds = replayed === undefined ? Array.from({ length: isLong ? 60 : 3 }, (_, index) => index + 1) : [replayed];

test.each(seeds)("each listener starts once, and no cancelled job leaves a successor (seed %i)", async (seed) => {
  expect(await new EventSimulation(seed).run()).toEqual([]);
});
