import { expect, test } from "vitest";
import { tenantOf } from "../../../../src/run/owner.ts";
import { inheritOwner } from "../../../../src/run/residency/inherit-owner.ts";

test.each([
  [{ caller: "globex", user: "noah" }, "globex"],
  [{ caller: "noah", user: "noah" }, "acme"],
  [{ user: "noah" }, "acme"],
  [{ caller: "billing" }, "acme"],
])("a run that a node of acme starts with %j belongs to %s", (stated, tenant) => {
  expect(tenantOf(inheritOwner({ caller: "acme", tenant: "acme", user: "mia" }, stated, "t"))).toBe(tenant);
});
