// @isolate It installs or reads process-wide telemetry.
/** Runs the autoscaler algorithm, with the rules from the Kubernetes manifests, against a burst of load. */
import { describe, expect, it, test } from "vitest";
import { metricNames } from "../../../../src/run/telemetry/metrics/metric-definitions.ts";
import { replayable } from "../../../support/seed.ts";
import { Autoscaler, type Scaling } from "./autoscaler.ts";
import { evaluate, readRules, type Sample, simulateBurst, tenfoldBurst } from "./burst-scenario.ts";

const settledMs = 180_000;

/** Returns the samples taken during the burst, after the fleet has had time to grow. */
function steadyStateSamples({ samples }: { readonly samples: readonly Sample[] }): Sample[] {
  const { beforeMs, burstMs } = tenfoldBurst;
  return samples.filter(({ atMs }) => atMs > beforeMs + settledMs && atMs < beforeMs + burstMs);
}

test("scales up and down with a tenfold burst, and finishes every run exactly once", () =>
  replayable((_random, seed) => {
    const outcome = simulateBurst({ ...tenfoldBurst, seed });
    expect(outcome).toMatchObject({ lost: 0, endedTwice: 0 });
    expect(outcome.handOffs).toBeGreaterThan(0);
    const replicas = outcome.samples.map((sample) => sample.replicas);
    expect([replicas[10], replicas.at(-1)]).toEqual([3, 3]);
    expect(Math.min(...steadyStateSamples(outcome).map((sample) => sample.replicas))).toBeGreaterThanOrEqual(15);
    expect(Math.max(...steadyStateSamples(outcome).map(({ waitP95Ms }) => waitP95Ms))).toBeLessThan(1_000);
  }));

test("scaling on queue depth alone removes busy workers and makes runs wait", () =>
  replayable((_random, seed) => {
    const samples = steadyStateSamples(simulateBurst({ ...tenfoldBurst, seed, only: metricNames.startableRuns }));
    expect(Math.max(...samples.map(({ waitP95Ms }) => waitP95Ms))).toBeGreaterThan(5_000);
  }));

// These examples come from the Kubernetes proposal for `behavior`, doubled if the tolerance would hide a change.
describe("the autoscaler", () => {
  const idle: Scaling = { stabilizationWindowSeconds: 0, policies: [] };
  const replicasPerMinute = (
    behavior: { scaleUp?: Scaling; scaleDown?: Scaling },
    from: number,
    wanted: readonly number[],
  ) => {
    const all = { scaleUp: idle, scaleDown: idle, ...behavior };
    const autoscaler = new Autoscaler({ minReplicas: 1, maxReplicas: 1_000, perReplica: 1, behavior: all });
    let current = from;
    return wanted.map((value, minute) => {
      current = autoscaler.decide(minute * 60_000, current, value);
      return current;
    });
  };

  it("scales up by 900% a minute: 1, 10, 100, 1000", () => {
    const policies = [{ type: "Percent", value: 900, periodSeconds: 60 }] as const;
    const scaleUp = { stabilizationWindowSeconds: 0, policies };
    expect(replicasPerMinute({ scaleUp }, 1, [5_000, 5_000, 5_000])).toEqual([10, 100, 1_000]);
  });

  it("scales up by one pod a minute: 1, 2, 3, 4", () => {
    const policies = [{ type: "Pods", value: 1, periodSeconds: 60 }] as const;
    expect(replicasPerMinute({ scaleUp: { stabilizationWindowSeconds: 0, policies } }, 1, [50, 50, 50])).toEqual([
      2, 3, 4,
    ]);
  });

  it("scales down to the highest recommendation of the last ten minutes", () => {
    const scaleDown = {
      stabilizationWindowSeconds: 600,
      policies: [{ type: "Pods", value: 5, periodSeconds: 600 }],
    } as const;
    const wanted = [20, 16, 14, 16, 16, 14, 16, 14, 16, 14, 12];
    expect(replicasPerMinute({ scaleDown }, 20, wanted)).toEqual([...Array.from({ length: 10 }, () => 20), 16]);
  });
});

test("rejects a query for a metric that no worker exports", () => {
  const series = [{ [metricNames.startableRuns]: 5 }, { [metricNames.startableRuns]: 5 }];
  expect(evaluate(`max(${metricNames.startableRuns}{})`, series)).toBe(5);
  expect(() => evaluate("max(agentmatic_queue_length{})", series)).toThrow("agentmatic_queue_length");
});

test.each([16, 400])("workers that use three quarters of %i slots are on target", (slots) => {
  const { rules, query } = readRules();
  const worker = { [metricNames.startableRuns]: 0, [metricNames.activeRuns]: slots * 0.75, [metricNames.slots]: slots };
  expect(evaluate(query, [worker, worker, worker]) / rules.perReplica).toBe(3);
});
