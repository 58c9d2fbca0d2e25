// @isolate It installs or reads process-wide telemetry.
/** Applies the manifests' autoscaling rules to the metrics of real workers, with an accelerated controller clock. */
import { expect, test } from "vitest";
import { metricNames } from "../../../../src/run/telemetry/metrics/metric-definitions.ts";
import { Autoscaler, syncMs } from "../../../simulation/cluster/autoscaling/autoscaler.ts";
import { evaluate, readRules } from "../../../simulation/cluster/autoscaling/burst-scenario.ts";
import { isLong } from "../../../support/seed.ts";
import { until } from "../../../support/wait.ts";
import { Cluster, readMetric, type WorkerProcess } from "../support/cluster.ts";
import { cleanVerdict } from "../support/durability-checker.ts";
import { LoadGenerator, startRelay } from "../support/load-generator.ts";

const [slots, maxReplicas, busyLanes] = [2, 3, 10];
const input = isLong ? { rounds: 8, width: 2, ms: 40 } : { rounds: 3, width: 2, ms: 100 };
const testTimeoutMs = 300_000;

test(
  "scales up under load and back down without losing a run or repeating a step",
  async () => {
    await using cluster = await Cluster.open("postgres");
    const { workers } = cluster;
    const first = await cluster.startWorker({ slots });
    const coordinator = cluster.coordinator([first.address]);
    await cluster.ready(coordinator, 1);
    const { rules, query } = readRules();
    const autoscaler = new Autoscaler({ ...rules, minReplicas: 1, maxReplicas });
    let nowMs = 0;
    const sizes: number[] = [];
    const decide = async () => {
      nowMs += syncMs;
      const next = autoscaler.decide(nowMs, workers.length, evaluate(query, await Promise.all(workers.map(seriesOf))));
      while (workers.length < next) coordinator.addWorker((await cluster.startWorker({ slots })).address);
      while (workers.length > next) {
        const { child } = workers.pop()!;
        child.signal("SIGTERM");
        expect(await child.exited, child.output).toEqual({ code: 0, signal: null });
      }
      sizes.push(next);
      return next;
    };
    const start = async (runId: string) => (await startRelay(cluster, coordinator, runId, input)).end;
    const heavyLoad = new LoadGenerator(busyLanes, (runId) => start(`busy-${runId}`));
    const options = { everyMs: 500, timeoutMs: testTimeoutMs / 2 };
    await until(async () => (await decide()) === maxReplicas, { what: "the maximum number of workers", ...options });
    await heavyLoad.stop();
    const lightLoad = new LoadGenerator(1, (runId) => start(`calm-${runId}`));
    // Scaling down takes about 25 decisions, because of the stabilization window.
    await until(async () => (await decide()) === 1, {
      what: "one worker to be left",
      ...options,
      everyMs: isLong ? 500 : 100,
    });
    await lightLoad.stop();
    expect(Math.max(...sizes)).toBe(maxReplicas);
    expect(await cluster.verdict()).toMatchObject({
      ...cleanVerdict(cluster.accepted.length),
      repeatedInFlight: 0,
      staleStarts: 0,
    });
  },
  testTimeoutMs,
);

async function seriesOf(worker: WorkerProcess): Promise<Readonly<Record<string, number>>> {
  const names = [metricNames.startableRuns, metricNames.activeRuns, metricNames.slots];
  return Object.fromEntries(
    await Promise.all(names.map(async (name) => [name, await readMetric(worker, name)] as const)),
  );
}
