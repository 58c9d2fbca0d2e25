/** Runs the conformance cases of `Saver.waits` on one store. */
import { describe, test } from "vitest";
import { messageCases } from "../../../src/testing/conformance/cases/messages.ts";
import { pauseCases } from "../../../src/testing/conformance/cases/pauses.ts";
import { displayTitle } from "../../../src/testing/mod.ts";
import { scaled } from "../../support/seed.ts";
import type { Harness } from "./harness.ts";

const cases = [...pauseCases, ...messageCases].map((testCase) => [displayTitle(testCase), testCase] as const);

/** `sample` selects cases by their titles, for a slow server. */
export function testWaits(name: string, harness: Pick<Harness, "create">, sample: RegExp = /./): void {
  describe(`the waits of ${name}`, () => {
    test.each(cases.filter(([title]) => sample.test(title)))("%s", async (_, testCase) => {
      await using stack = new AsyncDisposableStack();
      const context = await harness.create();
      stack.defer(() => context.dispose());
      await testCase.run({ ...context, raceRounds: scaled(50, 1_000) });
    });
  });
}
