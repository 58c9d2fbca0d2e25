// Discovers the savers in adapters/, so that a new one cannot skip the conformance suite.
import { existsSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { describe, expect, test } from "vitest";
import { displayTitle, saverCases } from "../../../src/testing/mod.ts";
import { isLong } from "../../support/seed.ts";
import type { Harness } from "./harness.ts";

const adapters = join(import.meta.dirname, "../../../adapters");
const savers = readdirSync(adapters).filter((name) => existsSync(join(adapters, name, "saver.ts")));
/** The two-writer race makes over 2,000 commits, which take milliseconds each on a slow disk. */
const caseTimeoutMs = 120_000;
const raceRounds = isLong ? 1_000 : 50;

describe.each(["memory", ...savers])("%s saver", async (name) => {
  const file = join(import.meta.dirname, `${name}.ts`);
  if (!existsSync(file)) {
    test("has a conformance harness", () =>
      expect.fail(`adapters/${name}/saver.ts needs test/integration/conformance/${name}.ts`));
    return;
  }
  const { harness } = (await import(pathToFileURL(file).href)) as { harness: Harness };
  const missing = await harness.available();
  test("has its test dependencies", () => expect(missing).toBeUndefined());
  if (missing !== undefined) return;

  test.each(saverCases.map((testCase) => [displayTitle(testCase), testCase] as const))(
    "%s",
    async (_, testCase) => {
      await using stack = new AsyncDisposableStack();
      const context = await harness.create();
      stack.defer(() => context.dispose());
      await testCase.run({ ...context, raceRounds });
    },
    caseTimeoutMs,
  );
});
