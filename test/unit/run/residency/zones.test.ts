import { expect, test } from "vitest";
import { defaultZones, parseZones, Zones } from "../../../../src/run/residency/zones.ts";
import { invalidField } from "../../../support/error-matchers.ts";

test("maps regions to zones by jurisdiction, not by name", () => {
  const zones = new Zones();
  for (const region of ["eu-west-1", "europe-west4", "northeurope"]) expect(zones.zoneOf(region)).toBe("eu");
  expect(zones.zoneOf("eu-west-2")).toBe("uk");
  expect(zones.zoneOf("eu-central-2")).toBe("ch");
  expect(zones.zoneOf("mars-1")).toBeUndefined();
  expect(zones.zoneOf("")).toBeUndefined();
});

test("no region is in two zones", () => {
  const all = Object.values(defaultZones).flat();
  expect(new Set(all).size).toBe(all.length);
});

test("a custom zone replaces the default of the same name and keeps the others", () => {
  const zones = new Zones(parseZones(" eu = eu-west-1 , cellar-2; attic=roof ;"));
  expect(zones.regionsOf("eu")).toEqual(["eu", "eu-west-1", "cellar-2"]);
  expect(zones.regionsOf("attic")).toEqual(["attic", "roof"]);
  expect(zones.zoneOf("us-east-1")).toBe("us");
  expect(zones.regionsOf("eu-north-1")).toEqual(["eu-north-1"]);
});

test.each(["eu", "eu=", "=x", "eu eu-west-1", "eu=eu-west-1 eu-north-1", "eu=eu-west-1;eu=eu-north-1"])(
  "rejects %j and names the variable",
  (text) => {
    expect(() => parseZones(text, "AGENTMATIC_ZONES")).toThrow(invalidField("AGENTMATIC_ZONES"));
  },
);

test("rejects invalid zone names and region lists", () => {
  expect(() => new Zones({ "E U": ["x"] })).toThrow(invalidField("zones.E U"));
  expect(() => new Zones({ eu: "eu-west-1" as never })).toThrow(invalidField("zones.eu"));
  expect(() => new Zones({ eu: [""] })).toThrow(invalidField("zones.eu"));
});
