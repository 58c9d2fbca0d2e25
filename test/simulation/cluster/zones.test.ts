// AGENTMATIC_TEST_LONG=1 runs 20 times as many seeds. AGENTMATIC_TEST_SEED=n replays one.
import { expect, test } from "vitest";
import { enforcementPoints } from "../../../src/residency/enforcement-points.ts";
import { givenSeed, isLong } from "../../support/seed.ts";
import { threeZones } from "./three-zone-scenario.ts";

const given = givenSeed();
const seeds = given === undefined ? Array.from({ length: isLong ? 1_000 : 50 }, (_, index) => index + 1) : [given];

test(`EU runs finish under faults and their data never reaches another zone (${seeds.length} seeds)`, {
  timeout: 600_000,
}, async () => {
  const failed: string[] = [];
  const refusals: Record<string, number> = {};
  let looks = 0;
  for (const seed of seeds) {
    const result = await threeZones(seed);
    looks += result.looks;
    for (const [gate, count] of Object.entries(result.refusals)) refusals[gate] = (refusals[gate] ?? 0) + count;
    const wrong = [...result.leaks, ...result.problems];
    if (wrong.length > 0) failed.push(`AGENTMATIC_TEST_SEED=${seed}: ${wrong.slice(0, 4).join("\n    ")}`);
    if (failed.length >= 10) break;
  }
  console.info(`scanned ${looks} values outside the EU; rejections by enforcement point: ${JSON.stringify(refusals)}`);
  expect(failed.join("\n")).toBe("");
  expect(looks).toBeGreaterThan(0);
});

test.each(enforcementPoints)(
  "detects a leak when the %s enforcement point is disabled",
  { timeout: 600_000 },
  async (gate) => {
    for (const seed of seeds) {
      const { leaks } = await threeZones(seed, gate);
      if (leaks.length === 0) continue;
      console.info(`without ${gate}, seed ${seed}: ${leaks[0]}`);
      return;
    }
    expect.fail(`No leak was detected in ${seeds.length} seeds.`);
  },
);
