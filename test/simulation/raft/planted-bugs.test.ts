// Plants bugs in the Raft core and its driver one at a time, to show that the simulation detects each.
import { spawn } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { expect, test } from "vitest";
import { isLong } from "../../support/seed.ts";
import { plantedBugs } from "./sim/planted-bugs.ts";

interface Finding {
  readonly seed: number;
  readonly problem: string;
  readonly isCrash: boolean;
}

/** The rarest bug is detected by one seed in a few thousand. */
const maxSeeds = 30_000;

test.each(plantedBugs)("detects the planted bug $name", { timeout: 600_000 }, async ({ name, seed }) => {
  const found = (await findFailingSeed(name, seed, seed)) ?? (await findFailingSeed(name, 1, maxSeeds));
  expect(found, `the bug was not detected in ${maxSeeds} seeds`).toBeDefined();
  // Any change to the core can alter what a seed does, so only the long tier requires the seeds to be current.
  const hint = `Set the seed of "${name}" in sim/planted-bugs.ts to ${found?.seed}.`;
  if (isLong) expect(found?.seed, hint).toBe(seed);
  else if (found?.seed !== seed) console.log(hint);
});

/** Returns the first seed in the range that detects the bug. Throws if the patch is broken. */
async function findFailingSeed(name: string, first: number, last: number): Promise<Finding | undefined> {
  const files = ["../cluster/plant-bug-hook.ts", "sim/run-seeds.ts"].map((file) => join(import.meta.dirname, file)) as [
    string,
    string,
  ];
  const args = ["--no-warnings", "--import", files[0], files[1], String(first), String(last)];
  const env = { ...process.env, AGENTMATIC_TEST_RULE: name };
  const child = spawn(process.execPath, args, { env, stdio: ["ignore", "pipe", "inherit"] });
  const [found, [code]] = await Promise.all([text(child.stdout), once(child, "exit")]);
  if (code !== 0) throw new Error(`${name}: the simulation exited with code ${code}; check that the patch applies.`);
  if (found === "") return undefined;
  const finding = JSON.parse(found) as Finding;
  // A TypeError or a similar crash means that the patch is broken, not that the bug was detected.
  if (finding.isCrash) throw new Error(`${name}: the patched code crashed; update the patch. ${finding.problem}`);
  return finding;
}
