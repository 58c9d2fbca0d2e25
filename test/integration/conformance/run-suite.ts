/** Runs a sample of the conformance suite on an alternative server or transport. The main one runs every case. */
import { describe, expect, test } from "vitest";
import { type ConformanceCase, displayTitle, saverCases } from "../../../src/testing/mod.ts";
import { sampled } from "../../support/seed.ts";
import type { HarnessContext } from "./harness.ts";

const caseTimeoutMs = 120_000;
/** A short race is enough to exercise the server or transport. The main harness runs the full one. */
const raceRounds = 50;

export function runSuite(
  name: string,
  create: () => Promise<HarnessContext>,
  missing: string | undefined,
  cases: readonly ConformanceCase[] = sampled(saverCases, Math.ceil(saverCases.length / 3)),
): void {
  describe(name, () => {
    test("has its test dependencies", () => expect(missing).toBeUndefined());
    if (missing !== undefined) return;
    test.each(cases.map((testCase) => [displayTitle(testCase), testCase] as const))(
      "%s",
      async (_, testCase) => {
        await using stack = new AsyncDisposableStack();
        const context = await create();
        stack.defer(() => context.dispose());
        await testCase.run({ ...context, raceRounds });
      },
      caseTimeoutMs,
    );
  });
}
