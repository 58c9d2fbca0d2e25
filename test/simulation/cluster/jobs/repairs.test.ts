/** Two operators repair failed jobs at random, while processes crash and freeze and store calls fail. */
import { expect, test } from "vitest";
import { givenSeed, isLong } from "../../../support/seed.ts";
import { RepairSimulation } from "./repair-simulation.ts";

const replayed = givenSeed();
const seeds = replayed === undefined ? Array.from({ length: isLong ? 60 : 3 }, (_, index) => index + 1) : [replayed];

test.each(seeds)(
  "repairs keep a key's order, repeat no single attempt, and report what they did (seed %i)",
  async (seed) => {
    const simulation = new RepairSimulation(seed);
    expect(await simulation.run()).toEqual([]);
    expect([...simulation.jobs.values()].flatMap(({ results }) => results)).toContain("applied");
  },
);
