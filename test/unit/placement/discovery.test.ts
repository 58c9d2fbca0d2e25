import { expect, test } from "vitest";
import { DiscoveredAddresses, missesBeforeRemoval } from "../../../src/placement/worker-discovery.ts";

const never = () => false;
const always = () => true;

test("adds each new address once", () => {
  const roster = new DiscoveredAddresses();
  expect(roster.update(["a", "b", "a"], never)).toEqual({ add: ["a", "b"], remove: [] });
  expect(roster.update(["b", "c"], never)).toEqual({ add: ["c"], remove: [] });
});

test("removes an address only after consecutive misses, and only if it is not in use", () => {
  const roster = new DiscoveredAddresses();
  roster.update(["a", "b"], never);
  for (let n = 1; n < missesBeforeRemoval; n++) expect(roster.update(["b"], never).remove).toEqual([]);
  // Seeing the address again resets its miss count.
  expect(roster.update(["a", "b"], never)).toEqual({ add: [], remove: [] });
  for (let n = 1; n < missesBeforeRemoval; n++) expect(roster.update(["b"], never).remove).toEqual([]);
  expect(roster.update(["b"], always).remove).toEqual([]);
  expect(roster.update(["b"], never).remove).toEqual(["a"]);
  expect(roster.update(["a", "b"], never).add).toEqual(["a"]);
});

test("removes nothing after empty lookups", () => {
  const roster = new DiscoveredAddresses();
  roster.update(["a"], never);
  for (let n = 0; n < 10; n++) expect(roster.update([], never)).toEqual({ add: [], remove: [] });
  expect(roster.update(["a"], never).add).toEqual([]);
});
