// Finds outdated patches quickly. planted-bugs.test.ts runs the simulations with each patch applied.
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { root } from "../../support/imports.ts";
import { plantedBugs } from "../raft/sim/planted-bugs.ts";
import { rules } from "./planted-bugs.ts";

test.each([...rules, ...plantedBugs])("the patch for $name applies to the current source", ({ changes }) => {
  for (const { file, from } of changes) {
    const occurrences = readFileSync(join(root, file), "utf8").split(from).length - 1;
    expect(occurrences, `occurrences of "${from}" in ${file}`).toBe(1);
  }
});
