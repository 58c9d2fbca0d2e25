import { expect, it } from "vitest";
import { checkLicences, isCompatible, shippedPackages } from "../../../scripts/licences.ts";

it("lists production dependencies and omits development dependencies", () => {
  const packages = {
    "": { version: "1.0.0", license: "Apache-2.0" },
    "node_modules/b": { version: "2.0.0", license: "(MIT OR GPL-3.0-only)" },
    "node_modules/b/node_modules/@a/c": { version: "3.0.0" },
    "node_modules/tool": { version: "4.0.0", license: "MIT", dev: true },
  };
  expect(shippedPackages({ packages })).toEqual([
    { name: "@a/c", version: "3.0.0", licence: "" },
    { name: "b", version: "2.0.0", licence: "MIT OR GPL-3.0-only" },
  ]);
});

it.each([
  ["MIT", true],
  ["MIT OR GPL-3.0-only", true],
  ["Apache-2.0 AND BSD-3-Clause", true],
  ["MIT AND AGPL-3.0-only", false],
  ["GPL-2.0-only", false],
  ["SEE LICENSE IN LICENSE.md", false],
  ["", false],
])("licence %j is allowed: %s", (licence, allowed) => {
  expect(isCompatible(licence)).toBe(allowed);
});

it("the licence list is up to date", async () => {
  expect(await checkLicences()).toEqual({ ok: true, output: "" });
});
