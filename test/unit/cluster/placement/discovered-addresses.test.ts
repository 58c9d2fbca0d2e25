import { expect, test } from "vitest";
import { DiscoveredAddresses, missesBeforeRemoval } from "../../../../src/cluster/placement/discovered-addresses.ts";

const never = () => false;
const always = () => true;

test("adds each new address once", () => {
  const addresses = new DiscoveredAddresses();
  expect(addresses.update(["a", "b", "a"], never)).toEqual({ add: ["a", "b"], remove: [] });
  expect(addresses.update(["b", "c"], never)).toEqual({ add: ["c"], remove: [] });
});

test("removes an address only after consecutive misses, and only if it is not in use", () => {
  const addresses = new DiscoveredAddresses();
  addresses.update(["a", "b"], never);
  for (let n = 1; n < missesBeforeRemoval; n++) expect(addresses.update(["b"], never).remove).toEqual([]);
  // Seeing the address again resets its miss count.
  expect(addresses.update(["a", "b"], never)).toEqual({ add: [], remove: [] });
  for (let n = 1; n < missesBeforeRemoval; n++) expect(addresses.update(["b"], never).remove).toEqual([]);
  expect(addresses.update(["b"], always).remove).toEqual([]);
  expect(addresses.update(["b"], never).remove).toEqual(["a"]);
  expect(addresses.update(["a", "b"], never).add).toEqual(["a"]);
});

test("removes nothing after empty lookups", () => {
  const addresses = new DiscoveredAddresses();
  addresses.update(["a"], never);
  for (let n = 0; n < 10; n++) expect(addresses.update([], never)).toEqual({ add: [], remove: [] });
  expect(addresses.update(["a"], never).add).toEqual([]);
});
