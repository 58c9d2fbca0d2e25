import { expect, test } from "vitest";
import { checkStoreRegion } from "../../../../src/run/residency/enforcement-points.ts";
import { allowsRegion, expandRule, narrowRule, type Residency } from "../../../../src/run/residency/rule.ts";
import { defaultZones, newerEuRegions, Zones } from "../../../../src/run/residency/zones.ts";

const zones = new Zones();

test.each(["EU", "EU-WEST-1", "eu-west-1\n", "denmarkeast", "fra", "AMS"])("%j is in the EU", (region) => {
  for (const rule of ["eu", "EU\n", region]) expect(allowsRegion(expandRule(rule, zones), region)).toBe(true);
  expect(zones.explainUnknown(region)).toBeUndefined();
});

test.each(["EU-WEST-2", "eu-zurich-1", "lhr", "eu-west-1a", " "])("%j is not in the EU", (region) => {
  expect(allowsRegion(expandRule("eu", zones), region)).toBe(false);
});

test.each([
  ["eu-west-1a", "eu-west-1"],
  ["europe-west4-b", "europe-west4"],
  ["westeurope-1", "westeurope"],
])("the warning for availability zone %s suggests %s", (name, region) => {
  expect(zones.explainUnknown(name)).toContain(`"${region}"`);
});

test.each<[Residency]>([["eu"], [(region) => region.startsWith("eu-")]])(
  "a thread bound to %s before the zone grew accepts that rule and is not widened",
  (residency) => {
    const older = new Zones({ eu: defaultZones.eu!.filter((region) => !newerEuRegions.includes(region)) });
    const stored = expandRule(residency, older);
    expect(narrowRule(stored, expandRule(residency, zones), "thread")).toEqual(stored);
    for (const wider of ["fra", ["eu", "us"]])
      expect(() => narrowRule(stored, expandRule(wider, zones), "thread")).toThrow(
        expect.objectContaining({ code: "ResidencyViolation" }),
      );
  },
);

test.each([
  ["europe", "eu-west-1", "eu"],
  ["eu", "eu-west-2", "uk"],
])("a violation of rule %s in %s names the region's zone", (rule, region, zone) => {
  expect(() => checkStoreRegion(expandRule(rule, zones), region)).toThrow(`"${zone}"`);
});
