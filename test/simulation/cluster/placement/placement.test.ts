/** Tests the real placement strategies, filters and permits with several coordinators, in virtual time. */
import { expect, test } from "vitest";
import { resolveStrategy, type Strategy } from "../../../../src/cluster/placement/strategies.ts";
import { isLong, replayable } from "../../../support/seed.ts";
import { mean, percentile, type Scenario, simulate } from "./load-scenario.ts";

const strategies = ["least-loaded", "round-robin", "consistent-hash"] as const;

/** Matches the published comparison of load balancing with stale reports: 10 workers, 16 slots, 4 dispatchers. */
const small: Omit<Scenario, "seed"> = {
  strategy: () => resolveStrategy("least-loaded"),
  workers: 10,
  slots: 16,
  coordinators: 4,
  load: 0.8,
  workMs: 10_000,
  threads: 100_000,
  durationMs: 300_000,
  delayMs: 1,
};
const large: Omit<Scenario, "seed"> = {
  ...small,
  workers: isLong ? 1_000 : 250,
  slots: 2,
  workMs: 2_000,
  durationMs: isLong ? 1_000 : 2_000,
  delayMs: 50,
};

test("permits: keep queue times low with four coordinators at 80% load", () =>
  replayable((_random, seed) => {
    const { waitsMs, accepted } = simulate({ ...small, seed });
    expect(accepted).toBeGreaterThan(3_000);
    expect(mean(waitsMs)).toBeLessThan(50);
    // Saturation is rare, so the 99th percentile needs half an hour of samples.
    expect(percentile(simulate({ ...small, seed, load: 0.7, durationMs: 1_800_000 }).waitsMs, 0.99)).toBeLessThan(5);
  }));

test("permits: prevent herding when the coordinators' view is a second old", () =>
  replayable((_random, seed) => {
    const rejectionRate = (scenario: Partial<Scenario>) => {
      const { rejections, accepted } = simulate({ ...small, seed, delayMs: 1_000, ...scenario });
      return rejections / accepted;
    };
    const withPermits = rejectionRate({});
    expect(withPermits).toBeLessThan(0.1);
    expect(rejectionRate({ divide: (free, count) => Array.from({ length: count }, () => free) })).toBeGreaterThan(
      1.5 * withPermits,
    );
  }));

test("permits: give nearly all slots to a coordinator that receives all the runs", () =>
  replayable((_random, seed) => {
    expect(mean(simulate({ ...small, seed, firstCoordinatorShare: 1 }).waitsMs)).toBeLessThan(100);
  }));

// These tests need seconds of CPU, and take several times longer on a busy machine.
const largeTimeoutMs = 120_000;
test.each(strategies)(
  `%s: finishes every run exactly once on ${large.workers} workers with churn`,
  (name) =>
    replayable((_random, seed) => {
      const outcome = simulate({ ...large, seed, strategy: () => resolveStrategy(name), churnIntervalMs: 100 });
      expect(outcome.accepted).toBeGreaterThan(5 * large.workers);
      expect(outcome).toMatchObject({ lost: 0, endedTwice: 0 });
    }),
  largeTimeoutMs,
);

test("consistent-hash: keeps every worker within 1.25 times the mean load during churn", () =>
  replayable((_random, seed) => {
    const inner = resolveStrategy("consistent-hash");
    const checked: Strategy = {
      name: "checked",
      choose: (workers, run, eligible) => {
        const chosen = inner.choose(workers, run, eligible);
        const total = eligible.reduce((sum, { active }) => sum + active, 1);
        expect(chosen.active + 1).toBeLessThanOrEqual(Math.ceil((1.25 * total) / eligible.length));
        return chosen;
      },
    };
    simulate({ ...small, seed, coordinators: 1, load: 0.6, strategy: () => checked, churnIntervalMs: 20_000 });
  }));

test("consistent-hash: keeps most threads on the same worker, unlike least-loaded", () =>
  replayable((_random, seed) => {
    const moved = (name: (typeof strategies)[number]) =>
      simulate({
        ...small,
        seed,
        coordinators: 1,
        load: 0.5,
        slots: 64,
        workMs: 2_500,
        strategy: () => resolveStrategy(name),
      }).moved;
    expect(moved("consistent-hash")).toBeLessThan(0.3);
    expect(moved("least-loaded")).toBeGreaterThan(0.7);
  }));
