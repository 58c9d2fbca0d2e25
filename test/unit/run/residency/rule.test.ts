import { expect, test } from "vitest";
import { allowsRegion, expandRule, narrowRule, type Residency } from "../../../../src/run/residency/rule.ts";
import { Zones } from "../../../../src/run/residency/zones.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";

const zones = new Zones({ eu: ["eu-west-1", "eu-north-1"], us: ["us-east-1"] });

test.each<[Residency, readonly string[]]>([
  ["eu", ["eu", "eu-west-1", "eu-north-1"]],
  ["eu-west-1", ["eu-west-1"]],
  [
    ["eu-west-1", "us"],
    ["eu-west-1", "us", "us-east-1"],
  ],
  [{ regions: ["eu-north-1"] }, ["eu-north-1"]],
  [(region) => region.startsWith("eu-"), ["eu-west-1", "eu-north-1"]],
])("expands %s to a list of regions", (given, regions) => {
  expect(
    expandRule(
      given,
      new Zones({
        ...Object.fromEntries(["uk", "ch", "ca"].map((name) => [name, []])),
        eu: ["eu-west-1", "eu-north-1"],
        us: ["us-east-1"],
      }),
    ),
  ).toEqual({ regions });
});

test.each([[], [""], { regions: [] }, { regions: "eu" }, () => false, { region: ["eu"] }, null, 5])(
  "rejects %j, which allows no region",
  (given) => {
    expect(() => expandRule(given as never, zones)).toThrow(invalidField("residency.regions"));
  },
);

test("no rule allows an unknown region", () => {
  expect(allowsRegion({ regions: ["eu-west-1"] }, "eu-west-1")).toBe(true);
  expect(allowsRegion({ regions: ["eu-west-1"] }, "eu-west-2")).toBe(false);
  expect(allowsRegion({ regions: ["", "eu-west-1"] }, "")).toBe(false);
});

test("a rule narrows and never widens", () => {
  const [wide, narrow] = [{ regions: ["us-east-1", "eu-west-1"] }, { regions: ["eu-west-1"] }];
  expect(narrowRule(undefined, undefined, "it")).toBeUndefined();
  expect(narrowRule(wide, undefined, "it")).toBe(wide);
  expect(narrowRule(undefined, wide, "it")).toBe(wide);
  expect(narrowRule(wide, narrow, "it")).toBe(narrow);
  expect(() => narrowRule(narrow, wide, "thread t")).toThrow(
    errorWith("ResidencyViolation", { filter: "residency" }, "thread t", "eu-west-1", "us-east-1"),
  );
});
