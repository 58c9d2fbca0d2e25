// AGENTMATIC_TEST_LONG=1 runs thousands of seeds. AGENTMATIC_TEST_SEED=n replays one.
import { expect, test } from "vitest";
import { givenSeed, isLong } from "../../support/seed.ts";
import { torture } from "./torture.ts";

const seedCount = isLong ? 4_000 : 12;
const timeout = isLong ? 3_600_000 : 600_000;
const replaySeed = givenSeed();
const seeds = replaySeed === undefined ? Array.from({ length: seedCount }, (_, i) => i + 1) : [replaySeed];

test.each([
  ["coordinators and workers", {}],
  ["peers with consensus", { peers: true }],
  ["request-scoped coordinators", { requestScoped: true }],
  ["call-per-run transport", { callPerRun: true }],
])(`%s: every accepted run finishes exactly once (${seeds.length} seeds)`, { timeout }, async (_, options) => {
  const failed: string[] = [];
  let starts = 0;
  for (const seed of seeds) {
    const result = await torture(seed, options);
    starts += result.starts;
    if (result.problems.length === 0) continue;
    const trace = replaySeed === undefined ? "" : `\n${result.trace.join("\n")}`;
    failed.push(`AGENTMATIC_TEST_SEED=${seed}: ${result.problems.slice(0, 4).join("\n    ")}${trace}`);
    if (failed.length >= 10) break;
  }
  expect(failed.join("\n")).toBe("");
  expect(starts).toBeGreaterThan(seeds.length * 10);
});
