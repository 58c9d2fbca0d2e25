import { globSync, readFileSync } from "node:fs";
import { basename, join } from "node:path";
import { expect, test } from "vitest";
import { findSlowFiles } from "../../scripts/slow-tests.ts";
import { root } from "../support/imports.ts";
import { readSlowList, selectTestFiles, tiers } from "../support/runner/tier.ts";

test("every test file is in exactly one tier", () => {
  const exclude = (path: string) => ["node_modules", "dist"].includes(basename(path));
  const folders = "{adapters,bench,bin,console,examples,scripts,site,src,test}";
  const files = globSync(`${folders}/**/*.{test,spec}.*`, { cwd: root, exclude });
  expect(tiers.flatMap((tier) => selectTestFiles(tier)).sort()).toEqual(files.sort());
});

test("CI runs the quick tier, the static checks and the integration tier", () => {
  const commands = readFileSync(join(root, ".ci", "run"), "utf8").match(/^npm .*/gm);
  expect(commands).toEqual(["npm ci", "npm test", "npm run check", "npm run test:integration"]);
});

test("the quick tier has the smoke tests, and no slow file", () => {
  const [quick, slow] = [selectTestFiles("quick"), readSlowList()];
  expect(quick).toEqual(expect.arrayContaining(["test/smoke/killed-worker.test.ts", "test/smoke/simulations.test.ts"]));
  expect(quick.filter((file) => slow.has(file))).toEqual([]);
});

test.each([
  ["Postgres", "test/integration/features/graphs/time-travel.test.ts"],
  ["Redis beside a type", "test/integration/conformance/redis/cluster-failover.test.ts"],
  ["a store by its name", "test/integration/data/calls-during-close.test.ts"],
  ["a package in tools/", "test/unit/engine/picture/mermaid.test.ts"],
])("a file whose helper asks for %s is in the integration tier without being listed", (_, file) => {
  expect(readSlowList()).not.toContain(file);
  expect(selectTestFiles("integration")).toContain(file);
  expect(selectTestFiles("without-tools")).not.toContain(file);
});

test("the smoke tests and the cheapest files fill the budget", () => {
  const times = { "test/smoke/kill": 60, a: 30, b: 10, c: 25 };
  expect(findSlowFiles(Object.keys(times), times, new Set(["b"]), 100)).toEqual(["a"]);
  expect(findSlowFiles(Object.keys(times), times, new Set(), 50)).toEqual(["a", "b", "c"]);
});

test("a file without a time stays in its tier, and a deleted one leaves the list", () => {
  expect(findSlowFiles(["new", "slow"], { deleted: 500 }, new Set(["slow", "deleted"]), 100)).toEqual(["slow"]);
});
