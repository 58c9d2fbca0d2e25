// @isolate Forced garbage collections are slow on a heap that other test files have filled.
/** Fuzzes every decoder of external data. Each must accept or reject any input quickly, without leaking memory. */
import { describe, expect, test } from "vitest";
import { replayable, scaled } from "../../support/seed.ts";
import { fuzz, type Report, type Target } from "./fuzz.ts";
import { requestTargets } from "./request-targets.ts";
import { codecTargets, documentTargets, langgraphTargets, threadTarget } from "./storage-targets.ts";
import { streamTargets } from "./stream-targets.ts";

/** The input counts for `npm run test:integration` and for the long tier. */
type TargetGroup = readonly [sample: number, long: number, targets: readonly Target[]];

const groups: readonly TargetGroup[] = [
  [1_000, 150_000, [...codecTargets(), ...streamTargets()]],
  [250, 40_000, [await threadTarget()]],
  [250, 40_000, await langgraphTargets()],
  [250, 40_000, documentTargets()],
  [150, 50_000, await requestTargets()],
];

describe.each(groups.flatMap(([sample, long, targets]) => targets.map((target) => ({ target, sample, long }))))(
  "$target.name",
  ({ target, sample, long }) => {
    test("accepts or cleanly rejects every mutated input", { timeout: 3_600_000 }, () =>
      replayable(async (random, seed) => {
        const report = await fuzz(target, scaled(sample, long), random);
        console.info(formatReport(report, seed));
        expect(report.faults.join("\n\n")).toBe("");
      }),
    );
  },
);

/** Formats a report as a Markdown table row. */
function formatReport(
  { name, inputs, rejected, slowestMs, retainedMb: [before, after] }: Report,
  seed: number,
): string {
  return `| ${name} | ${inputs} | ${rejected} | ${Math.ceil(slowestMs)} ms | ${before} MB | ${after} MB | seed ${seed}`;
}
