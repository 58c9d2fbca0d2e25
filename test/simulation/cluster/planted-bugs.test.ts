// Breaks each protocol rule in turn, to show that the simulation detects the violation.
import { spawn } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { expect, test } from "vitest";
import { root } from "../../support/imports.ts";
import { sampled } from "../../support/seed.ts";
import { rules } from "./planted-bugs.ts";

/** The rarest bug, P16, is found about once in a thousand seeds. */
const maxSeeds = 2_000;

test.each(rules)("the patch for $name applies", ({ changes }) => {
  for (const { file, from } of changes)
    expect(readFileSync(join(root, file), "utf8").split(from), from).toHaveLength(2);
});

// Most changes to the protocol outdate the seeds, and each search then takes up to a minute.
test.each(sampled(rules, 4, 3))(
  "detects a violation of $name: $invariant",
  { timeout: 600_000 },
  async ({ name, seed }) => {
    const found = (await findFailingSeed(name, seed, seed)) || (await findFailingSeed(name, 1, maxSeeds));
    expect(found, `the bug was not detected in ${maxSeeds} seeds`).toMatch(/^\{"seed":\d+,"problem":/);
    const first = JSON.parse(found) as { seed: number; problem: string };
    if (first.seed !== seed)
      console.log(`Set the seed of ${name} in planted-bugs.ts to ${first.seed}: ${first.problem.slice(0, 120)}`);
  },
);

/** Returns the first failing seed and its violation as JSON, or "" if all seeds pass. */
async function findFailingSeed(name: string, first: number, last: number): Promise<string> {
  const files = ["plant-bug-hook.ts", "run-seeds.ts"].map((file) => join(import.meta.dirname, file)) as [
    string,
    string,
  ];
  const args = ["--no-warnings", "--import", files[0], files[1], String(first), String(last)];
  const env = { ...process.env, AGENTMATIC_TEST_RULE: name };
  const child = spawn(process.execPath, args, { env, stdio: ["ignore", "pipe", "inherit"] });
  return await text(child.stdout);
}
