// Saver wrappers must be transparent, so they pass the same suite. Each wrapper runs all of it on the memory saver.
// Their combination runs a sample.
import { describe, test } from "vitest";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { compressed, encrypted, KeyRing } from "../../../src/storage/savers.ts";
import type { OpenOptions } from "../../../src/testing/conformance/conformance-case.ts";
import { displayTitle, saverCases } from "../../../src/testing/mod.ts";
import { isLong, sampled } from "../../support/seed.ts";
import type { Harness } from "./harness.ts";
import { harness as memory } from "./memory.ts";
import { harness as sqlite } from "./sqlite.ts";

const caseTimeoutMs = 120_000;
/** The race tests the underlying store, so a short one is enough here. */
const raceRounds = 50;

const key = Uint8Array.from({ length: 32 }, (_, index) => index);
/** Each client gets its own key ring, as a separate process would. */
const keys = () => new KeyRing([{ id: "k1", key }]);

const layers: Readonly<Record<string, (saver: Saver) => Saver>> = {
  encrypted: (saver) => encrypted(saver, { keys: keys() }),
  compressed: (saver) => compressed(saver, { minBytes: 0 }),
  "compressed and encrypted": (saver) => compressed(encrypted(saver, { keys: keys() })),
};

/** On SQLite, testing both wrappers together covers each of them. */
const variants: readonly (readonly [string, Harness, (saver: Saver) => Saver])[] = [memory, sqlite].flatMap((harness) =>
  Object.entries(layers)
    .slice(harness === memory || isLong ? 0 : -1)
    .map(([name, wrap]) => [`${name}: ${harness.name}`, harness, wrap] as const),
);

const maxCases = Math.ceil(saverCases.length / 3);

describe.each(variants)("%s", (_, harness, wrap) => {
  const count = wrap === layers["compressed and encrypted"] ? maxCases : saverCases.length;
  test.each(
    sampled(saverCases, count, harness === memory ? 1 : 0).map(
      (testCase) => [displayTitle(testCase), testCase] as const,
    ),
  )(
    "%s",
    async (_, testCase) => {
      await using stack = new AsyncDisposableStack();
      const context = await harness.create();
      stack.defer(() => context.dispose());
      await testCase.run({
        ...context,
        raceRounds,
        open: async (options?: OpenOptions) => wrap(await context.open(options)),
      });
    },
    caseTimeoutMs,
  );
});
