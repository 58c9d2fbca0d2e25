/**
 * Tests saver operations that take several requests. A client pauses before each request in turn while another client
 * acts. It then resumes, or the operation is retried. No acknowledged write may be lost.
 */
import { expect, test } from "vitest";
import { replayable, scaled } from "../../support/seed.ts";
import { stores } from "./pausable-stores.ts";
import { scenarios } from "./pause-scenarios.ts";
import { type Fate, prefixOf, runTrial, type TrialPlan, titleOf } from "./pause-trial.ts";

/** No new plan starts after this time, because running all of them takes minutes. */
const limitMs = scaled(1_500, 1_200_000);
const maxRequests = 50;
/** Trials mostly wait for I/O, so several run concurrently. */
const concurrency = 4;
const maxFailures = 5;

const fates: readonly Fate[] = ["resumes", "crashes", "resumes after retry"];

/** Plans that have found bugs. They always run, before the others. */
const regressions: readonly string[] = [
  "new: admit r to new, reject | admit r2 to new, enqueue, admit r to new with another input, enqueue |",
  "new: admit r to new, enqueue | admit r to elsewhere with another input, enqueue |",
  "new: admit r to elsewhere with another input, enqueue | admit r to new with another input, enqueue, end r, deleteRun r |",
  "queued: admit r2 to queued, enqueue | admit r2 to queued, reject |",
  "queued: admit queued-1 to queued, reject | end queued-1, deleteRun queued-1, admit queued-1 to elsewhere, enqueue |",
  "queued: admit queued-1 to queued, reject | end queued-1, deleteThread queued, admit queued-1 to queued with another input, enqueue |",
  "queued: admit queued-1 to queued with another input, enqueue | end queued-1, deleteRun queued-1 |",
  "idle: deleteRun idle-1 | admit idle-1 to idle, enqueue |",
  "idle: deleteRun idle-1 | deleteRun idle-1, admit idle-1 to elsewhere with another input, reject |",
  "idle: deleteRun idle-1 | admit r2 to idle, reject |",
  "idle: admit idle-1 to idle, enqueue | deleteRun idle-1 |",
  "idle: admit idle-1 to idle with another input, reject | deleteThread idle |",
  "idle: deleteRun idle-1 | deleteThread idle, admit r2 to idle, enqueue, claim r2, attempt 1 |",
];

const plans: readonly TrialPlan[] = scenarios.flatMap((scenario) =>
  scenario.moves.flatMap((pausedMove) =>
    [...scenario.moves.map((move) => [move]), ...scenario.sequences].flatMap((otherMoves) =>
      fates.flatMap((fate) =>
        [true, false].map((warmCache) => ({ scenario, pausedMove, otherMoves, fate, warmCache })),
      ),
    ),
  ),
);

const isRegression = (plan: TrialPlan) => regressions.some((start) => titleOf(plan).startsWith(start));

function shuffled<T>(list: readonly T[], random: () => number): T[] {
  return list
    .map((item) => [random(), item] as const)
    .sort(([a], [b]) => a - b)
    .map(([, item]) => item);
}

test.each(Object.keys(stores) as (keyof typeof stores)[])(
  "%s: stays linearizable when a client pauses between any two requests",
  async (name) => {
    const createStore = await stores[name]();
    await replayable(async (random, seed) => {
      const first = plans.filter(isRegression);
      expect(first).toHaveLength(regressions.length * fates.length * 2);
      const rest = shuffled(
        plans.filter((plan) => !isRegression(plan)),
        random,
      );
      const queue = [...first, ...rest];
      const failures: string[] = [];
      const started = performance.now();
      let [trials, done] = [0, 0];
      const work = async () => {
        while (done < queue.length && failures.length < maxFailures) {
          if (done >= first.length && performance.now() - started > limitMs) return;
          const plan = queue[done++]!;
          for (let after = 0; after < maxRequests; after++) {
            await using store = await createStore();
            const diff = await runTrial(plan, store, prefixOf(++trials), after);
            if (diff === undefined) break;
            if (diff !== "") failures.push(`${titleOf(plan)}, after ${after} requests\n${diff}`);
          }
        }
      };
      await Promise.all(Array.from({ length: concurrency }, work));
      console.log(`${name}, seed ${seed}: ${trials} trials covering ${done} of ${queue.length} plans`);
      expect(failures.slice(0, maxFailures).join("\n")).toBe("");
    });
  },
  limitMs * 3 + 120_000,
);
