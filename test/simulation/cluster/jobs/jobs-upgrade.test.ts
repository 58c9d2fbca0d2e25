// @tier integration
/** The job simulation during a rolling upgrade from the previous release, whose replicas crash too. */
import { expect, test } from "vitest";
import { givenSeed, isLong } from "../../../support/seed.ts";
import { loadFormerRelease } from "./former-release.ts";
import { JobSimulation } from "./job-simulation.ts";

const replayed = givenSeed();
const seeds = replayed === undefined ? Array.from({ length: isLong ? 40 : 3 }, (_, index) => index + 1) : [replayed];
const upgradesFrom = await loadFormerRelease();

test.each(seeds)("keys stay exclusive and limits hold while both releases accept runs (seed %i)", async (seed) => {
  const simulation = new JobSimulation(seed, { upgradesFrom });
  expect(await simulation.run(30)).toEqual([]);
  const releases = [...simulation.model.runs.values()].flatMap((run) => [...run.releases]);
  expect(new Set(releases)).toEqual(new Set(["old", "new"]));
});
