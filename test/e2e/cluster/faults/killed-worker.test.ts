/** Workers killed with SIGKILL in the middle of runs (docs/internals/protocol.md, P1, P6, P8, P10, P14). */
import { afterEach, expect, test } from "vitest";
import { isLong, replayable, scaled } from "../../../support/seed.ts";
import { until } from "../../../support/wait.ts";
import type { RelayInput } from "../graphs.ts";
import { Cluster, mainStoreKinds, type WorkerProcess } from "../support/cluster.ts";
import { cleanVerdict, readStoredRuns } from "../support/durability-checker.ts";
import { nowMs } from "../support/execution-log.ts";
import {
  computePercentiles,
  formatPercentiles,
  LoadGenerator,
  measureHandoffs,
  runsInFlight,
} from "../support/load-generator.ts";
import { expectEvents, type Stream, streamRelay } from "../support/stream-assertions.ts";

const kills = scaled(3, 110);
/** Kills continue up to this limit until there are enough samples. */
const maxKills = scaled(30, 550);
/** A complete long run reports the 99th percentile of hand-off latency, which needs this many samples. */
const minTimedKills = scaled(1, 100);
const minWorkers = 3;
const lanes = isLong ? 20 : 12;
/** Parallel tasks end 250 ms apart, so that kills find half-finished supersteps even when commits are slow. */
const input: RelayInput = { rounds: 4, width: 3, ms: 250 };

let cluster: Cluster;
afterEach(() => cluster?.close());

interface Kill {
  readonly t: number;
  readonly victim: WorkerProcess;
}

test.each(mainStoreKinds)(
  `%s: loses no run and repeats no finished step when ${kills} busy workers get SIGKILL`,
  (kind) =>
    replayable(async (random) => {
      cluster = await Cluster.open(kind);
      const { workers } = cluster;
      await cluster.startWorkers(minWorkers + 1);
      const coordinator = cluster.coordinator(workers.map(({ address }) => address));
      await cluster.ready(coordinator, workers.length);
      const streams: Stream[] = [];
      const load = new LoadGenerator(lanes, async (runId) => {
        const stream = await streamRelay(cluster, coordinator, runId, input);
        streams.push(stream);
        await stream.done;
      });

      const killLog: Kill[] = [];
      let replacing: Promise<unknown> = Promise.resolve();
      while (killLog.length < kills || (!hasEnoughSamples(killLog) && killLog.length < maxKills)) {
        const victim = await until(() => workers.length > minWorkers && pickBusyWorker(random), {
          what: "a busy worker and enough spare workers",
          timeoutMs: 90_000,
          everyMs: 5,
        });
        killLog.push({ t: nowMs(), victim });
        await victim.child.kill();
        await cluster.recordStoredTasks(victim.pid);
        workers.splice(workers.indexOf(victim), 1);
        // The replacement uses the same address, so the coordinator reconnects to it.
        replacing = replacing.then(() => cluster.startWorker({ listen: victim.address }));
      }
      await load.stop();
      await replacing;

      expect(await cluster.verdict()).toMatchObject(cleanVerdict(cluster.accepted.length));
      expect(cluster.storedTasks.length).toBeGreaterThan(0);
      await expectAttempts(killLog);
      for (const stream of streams) {
        expect(stream.broken).toBeUndefined();
        expectEvents(stream, input);
      }
      report(kind, killLog);
    }),
  isLong ? 1_200_000 : 240_000,
);

/**
 * At least one kill must hit a half-finished superstep, or the test proves nothing about finished tasks. A long run
 * also needs enough kills that caused a hand-off.
 */
function hasEnoughSamples(killLog: readonly Kill[]): boolean {
  return cluster.storedTasks.length > 0 && (!isLong || handoffsOf(killLog).length >= minTimedKills);
}

/** Returns the hand-off latencies in milliseconds, grouped by kill. */
function handoffsOf(killLog: readonly Kill[]): number[][] {
  const starts = cluster.starts();
  return killLog
    .map(({ t, victim }) => measureHandoffs(starts, victim.pid, t))
    .filter((latencies) => latencies.length > 0);
}

/** Picks a random worker and returns it if it is executing several runs. */
function pickBusyWorker(random: () => number): WorkerProcess | undefined {
  const { workers } = cluster;
  const victim = workers[Math.floor(random() * workers.length)]!;
  return runsInFlight(cluster, victim.pid).size >= 2 ? victim : undefined;
}

/** Asserts that every additional attempt was caused by a killed worker. */
async function expectAttempts(killLog: readonly Kill[]): Promise<void> {
  const killed = new Map(killLog.map(({ victim }) => [victim.id, victim.pid]));
  const starts = Map.groupBy(cluster.starts(), ({ runId }) => runId);
  for (const { runId, record } of await readStoredRuns(cluster.saver, cluster.accepted)) {
    const { attempt, history } = record!.state;
    expect(history, runId).toHaveLength(attempt - 1);
    const lost = history.map(({ worker }) => worker).filter((worker) => worker !== "");
    expect(
      lost.filter((worker) => !killed.has(worker)),
      `${runId}: hand-offs from live workers`,
    ).toEqual([]);
    expect(
      history.filter(({ reason }) => reason !== "lost"),
      runId,
    ).toEqual([]);
    // The execution log must agree: every attempt but the last ran in a killed process.
    for (const start of starts.get(runId) ?? []) {
      expect(start.attempt, runId).toBeLessThanOrEqual(attempt);
      if (start.attempt < attempt) expect([...killed.values()], runId).toContain(start.pid);
    }
  }
}

function report(kind: string, killLog: readonly Kill[]): void {
  const byKill = handoffsOf(killLog);
  const runs = computePercentiles(byKill.flat());
  const slowest = computePercentiles(byKill.map((latencies) => Math.max(...latencies)));
  console.info(
    `${kind}: ${killLog.length} kills, ${cluster.accepted.length} runs, ${cluster.storedTasks.length} tasks with pending writes; hand-off latency: ` +
      `${formatPercentiles(runs)}; the slowest of each kill: ${formatPercentiles(slowest)}`,
  );
  if (!isLong) return;
  expect(slowest.count).toBeGreaterThanOrEqual(minTimedKills);
}
