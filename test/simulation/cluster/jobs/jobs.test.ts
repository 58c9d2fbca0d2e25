/** Jobs with limits, keys, waits and children, under cancellation, expiry, erasure, a full queue, crashes and a deploy. */
import { expect, test } from "vitest";
import { givenSeed, isLong } from "../../../support/seed.ts";
import { JobSimulation } from "./job-simulation.ts";

const replayed = givenSeed();
const seeds = (count: number) =>
  replayed === undefined ? Array.from({ length: isLong ? 20 * count : count }, (_, index) => index + 1) : [replayed];

test.each(seeds(3))("each submission is one run, within its limit and in its key's order (seed %i)", async (seed) => {
  const simulation = new JobSimulation(seed);
  expect(await simulation.run(36)).toEqual([]);
  const statuses = [...simulation.model.runs.values()].map(({ endStatus }) => endStatus);
  expect(statuses).toEqual(expect.arrayContaining(["succeeded", "cancelled"]));
});

test.each(seeds(2))("every line empties although the store fails over (seed %i)", async (seed) => {
  const simulation = new JobSimulation(seed, { hasFailovers: true });
  expect(await simulation.run(24)).toEqual([]);
  expect(simulation.failovers!.count).toBeGreaterThan(0);
});
