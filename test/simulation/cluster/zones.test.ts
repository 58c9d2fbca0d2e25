// A long run has up to 1,000 seeds. AGENTMATIC_TEST_SEED=n replays one.
import { expect, test } from "vitest";
import { enforcementPoints } from "../../../src/run/residency/enforcement-points.ts";
import { givenSeed, isLong, pickSeeds } from "../../support/seed.ts";
import { simulateThreeZones } from "./three-zone-scenario.ts";

const replaySeed = givenSeed();
const firstSeeds = (length: number) =>
  replaySeed === undefined ? Array.from({ length }, (_, index) => index + 1) : [replaySeed];
const seeds = pickSeeds(12, 1_000);
/** The search for a planted leak stops at the first seed that finds it. */
const searchSeeds = firstSeeds(isLong ? 1_000 : 50);

test(`EU runs finish under faults and their data never reaches another zone (${seeds.length} seeds)`, {
  timeout: 600_000,
}, async () => {
  const failed: string[] = [];
  const rejections: Record<string, number> = {};
  let scanned = 0;
  for (const seed of seeds) {
    const result = await simulateThreeZones(seed);
    scanned += result.scannedOutside;
    for (const [point, count] of Object.entries(result.rejections))
      rejections[point] = (rejections[point] ?? 0) + count;
    const violations = [...result.leaks, ...result.problems];
    if (violations.length > 0) failed.push(`AGENTMATIC_TEST_SEED=${seed}: ${violations.slice(0, 4).join("\n    ")}`);
    if (failed.length >= 10) break;
  }
  console.info(
    `scanned ${scanned} values outside the EU; rejections by enforcement point: ${JSON.stringify(rejections)}`,
  );
  expect(failed.join("\n")).toBe("");
  expect(scanned).toBeGreaterThan(0);
});

test("a run passes the audit if its worker stores its end just after a hand-off", async () => {
  const { leaks, problems } = await simulateThreeZones(592);
  expect([...leaks, ...problems]).toEqual([]);
});

test.each(enforcementPoints)(
  "detects a leak when the %s enforcement point is disabled",
  { timeout: 600_000 },
  async (point) => {
    for (const seed of searchSeeds) {
      const { leaks } = await simulateThreeZones(seed, point);
      if (leaks.length === 0) continue;
      console.info(`without ${point}, seed ${seed}: ${leaks[0]}`);
      return;
    }
    expect.fail(`No leak was detected in ${searchSeeds.length} seeds.`);
  },
);
