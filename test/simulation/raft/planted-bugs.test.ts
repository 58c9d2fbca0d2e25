// @tier integration
// Plants bugs in the Raft core and its driver one at a time, to show that the simulation detects each.
import { expect, test } from "vitest";
import { isLong } from "../../support/seed.ts";
import { findFailingSeed, maxSeeds, readTable } from "./sim/planted-bug-report.ts";
import { plantedBugs } from "./sim/planted-bugs.ts";

const table = readTable();
const page = "docs/internals/raft.md";

test(`${page} lists every planted bug`, () => {
  const rows = [...table]
    .map(([name, { invariant }]) => ({ name, invariant }))
    .sort((a, b) => (a.name < b.name ? -1 : 1));
  const all = plantedBugs
    .map(({ name, invariant }) => ({ name, invariant }))
    .sort((a, b) => (a.name < b.name ? -1 : 1));
  expect(rows).toEqual(all);
});

test.each(plantedBugs)("detects the planted bug $name", { timeout: 600_000 }, async ({ name }) => {
  const seed = table.get(name)?.seed ?? 1;
  const found = (await findFailingSeed(name, seed, seed)) ?? (await findFailingSeed(name, 1, maxSeeds));
  expect(found, `the bug was not detected in ${maxSeeds} seeds`).toBeDefined();
  // Any change to the core can alter what a seed does, so only the long tier requires the page to be current.
  const hint = `${page} is out of date: run \`node test/simulation/raft/sim/planted-bug-report.ts "${name}"\``;
  if (isLong) expect(found?.seed, hint).toBe(seed);
  else if (found?.seed !== seed) console.log(hint);
});
