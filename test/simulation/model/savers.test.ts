/**
 * Checks every saver against the memory saver, using random operations from several clients. The results of concurrent
 * calls must match some sequential order.
 */
import { existsSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import fc from "fast-check";
import { describe, expect, test } from "vitest";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import type { Harness, HarnessContext } from "../../integration/conformance/harness.ts";
import { givenPath, isLong, replayable, scaled } from "../../support/seed.ts";
import { operations } from "./generate-operations.ts";
import { ModelChecker } from "./model-checker.ts";

const root = join(import.meta.dirname, "../../..");
const harnessOf = (name: string) => join(root, "test/integration/conformance", `${name}.ts`);
// The conformance suite fails if a saver has no harness.
const savers = ["memory", ...readdirSync(join(root, "adapters"))].filter((name) => existsSync(harnessOf(name)));
const runs = scaled(30, 4_000);
const maxSteps = isLong ? 150 : 60;
/** No new model run starts after this time, so a slow disk reduces the sample. */
const limitMs = scaled(3_000, 1_200_000);
/** Runs continue past the time limit until they have made this many calls. */
const minCalls = 200;
const clientsCount = 3;

/** After this many calls, every required outcome must have occurred, or the generator is too weak. */
const callsForCoverage = 5_000;
const requiredOutcomes: readonly string[] = [
  ...["ok", "AlreadyExists", "ThreadBusy"].map((outcome) => `admit ${outcome}`),
  ...["ok", "StaleAttempt"].map((outcome) => `claim ${outcome}`),
  ...["ok", "FencedOut", "Conflict", "InvalidArgument"].map((outcome) => `commit ${outcome}`),
  ...["renew", "putWrites"].flatMap((kind) => [`${kind} ok`, `${kind} FencedOut`]),
  ...["ok", "Conflict"].map((outcome) => `updateRun ${outcome}`),
  ...["ok", "nothing", "ThreadBusy", "InvalidArgument"].map((outcome) => `prune ${outcome}`),
  ...["deleteThread", "deleteRun", "expire", "get", "list"].flatMap((kind) => [`${kind} nothing`]),
  ...["get ok", "list ok", "commits ok", "expire ok", "deleteRun ThreadBusy", "deleteThread ThreadBusy"],
];

/** Clients of one store, kept over the runs of the model for as long as they agree with it. */
class Clients {
  readonly #harness: Harness;
  #context: HarnessContext | undefined;
  #savers: readonly Saver[] = [];

  constructor(harness: Harness) {
    this.#harness = harness;
  }

  async get(): Promise<readonly Saver[]> {
    if (this.#context) return this.#savers;
    const context = await this.#harness.create();
    this.#context = context;
    const all: Saver[] = [];
    for (let index = 0; index < clientsCount; index++) all.push(await context.open());
    this.#savers = all;
    return all;
  }

  async drop(): Promise<void> {
    await this.#context?.dispose();
    this.#context = undefined;
  }
}

describe.each(savers)("%s saver", async (name) => {
  const { harness } = (await import(pathToFileURL(harnessOf(name)).href)) as { harness: Harness };

  test("matches the reference model with concurrent clients", {
    timeout: limitMs * 2 + 60_000,
  }, async () => {
    expect(await harness.available()).toBeUndefined();
    const clients = new Clients(harness);
    await using stack = new AsyncDisposableStack();
    stack.defer(() => clients.drop());
    const total = { runs: 0, calls: 0, groups: 0 };
    const seen = new Map<string, number>();
    await replayable(async (_random, seed) => {
      let run = 0;
      // Server startup does not count towards the time limit.
      await clients.get();
      const untilMs = performance.now() + limitMs;
      const property = fc.asyncProperty(operations(maxSteps), async (steps) => {
        if (total.calls >= minCalls && performance.now() > untilMs) return;
        const checker = new ModelChecker(await clients.get(), `m${run++}-`);
        try {
          await checker.run(steps);
          await checker.compareState();
          await checker.cleanUp();
        } catch (error) {
          await clients.drop();
          throw error;
        }
        total.runs += 1;
        total.calls += checker.calls;
        total.groups += checker.groups;
        for (const [outcome, times] of checker.outcomeCounts) seen.set(outcome, (seen.get(outcome) ?? 0) + times);
      });
      const path = givenPath();
      await fc.assert(property, {
        numRuns: runs,
        seed,
        ...(path === undefined ? {} : { path }),
      });
      console.log(`${name}, seed ${seed}: ${JSON.stringify(total)}`);
      if (path !== undefined) return;
      expect(total.calls).toBeGreaterThan(40);
      if (total.calls > callsForCoverage) expect(requiredOutcomes.filter((outcome) => !seen.has(outcome))).toEqual([]);
    });
  });
});
