import { expect, test } from "vitest";
import { RegionBoundary } from "../../../../../adapters/host/auth/caller-authorization.ts";
import { storeAccessSuffix } from "../../../../../src/run/residency/cross-zone/redacted-runs-api.ts";
import { MemorySaver } from "../../../../../src/storage/checkpoint/memory/memory-saver.ts";
import type { Saver } from "../../../../../src/storage/checkpoint/saver.ts";
import { RegionalSaver } from "../../../../../src/storage/saver-wrappers/regional-saver.ts";

const eu = { zone: "eu", region: "eu-west-1" };
const rules = { ruleOf: async () => undefined, threadRule: async () => undefined, read: () => undefined };

test.each<[string, Saver | undefined, string | undefined]>([
  ["applies each run's rule on a store with a region", new MemorySaver({ region: "eu-west-1" }), "us-east-1"],
  ["redacts nothing on a store without a region", new MemorySaver(), undefined],
  ["applies cross-zone redaction on a zoned store", new MemorySaver(eu), ""],
  ["applies cross-zone redaction on a multi-zone store", new RegionalSaver({ eu: new MemorySaver(eu) }), ""],
  ["applies cross-zone redaction on an unknown store", undefined, ""],
])("for a caller in another region, %s", async (_, saver, region) => {
  expect(await new RegionBoundary(saver, rules).resolveRegion("us-east-1")).toBe(region);
});

test("applies each run's rule for a caller with direct access to the zone's store", async () => {
  expect(await new RegionBoundary(new MemorySaver(eu), rules).resolveRegion(`us-east-1${storeAccessSuffix}`)).toBe(
    "us-east-1",
  );
});
