/** Every public name of the release must still exist. Additions are allowed. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, describe, expect, test } from "vitest";
import { root } from "../../support/imports.ts";
import { releaseFixtures } from "./checkout.ts";
import { runtimeSurfaces } from "./runtime-surface.ts";
import { TypeSurface } from "./type-surface.ts";

const released = JSON.parse(readFileSync(join(releaseFixtures, "surface.json"), "utf8")) as {
  types: Record<string, string>;
  requiredMembers: Record<string, string>;
  runtime: Record<string, string[]>;
};

describe("released types", { timeout: 120_000 }, () => {
  const surface = new TypeSurface(root);
  afterAll(() => surface[Symbol.dispose]());

  test("keep their exports, methods, options and literal values", () => {
    const missing = Object.entries(released.types).flatMap(([path, names]) =>
      difference(names.split(" "), surface.namesAt(path)).map((name) => `${path} ${name}`),
    );
    expect(missing).toEqual([]);
  });

  test.each(Object.entries(released.requiredMembers))("%s has no new required member", (name, members) => {
    expect(difference(surface.requiredMembers(".", name), members.split(" "))).toEqual([]);
  });
});

test.each(Object.entries(released.runtime))("released %s still exist", { timeout: 120_000 }, async (kind, names) => {
  expect(names.length).toBeGreaterThan(0);
  expect(difference(names, await runtimeSurfaces[kind]!(root))).toEqual([]);
});

function difference(names: readonly string[], others: readonly string[]): string[] {
  return names.filter((name) => !others.includes(name));
}
