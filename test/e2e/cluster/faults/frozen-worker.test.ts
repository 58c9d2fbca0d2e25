/** Freezes workers with SIGSTOP and resumes them as zombies (docs/internals/protocol.md, P3, P5, P6, P10, P20). */
import { describe, expect, test } from "vitest";
import { lockHolders } from "../../../../adapters/sqlite/mod.ts";
import { AgentmaticError } from "../../../../src/errors.ts";
import { isLong } from "../../../support/seed.ts";
import { until } from "../../../support/wait.ts";
import type { RelayInput } from "../graphs.ts";
import {
  Cluster,
  freeze,
  freezeBetweenWrites,
  killIfHoldingLock,
  readMetric,
  storeKinds,
  type WorkerProcess,
} from "../support/cluster.ts";
import { cleanVerdict, dumpRuns } from "../support/durability-checker.ts";
import { nowMs } from "../support/execution-log.ts";
import {
  computePercentiles,
  formatPercentiles,
  LoadGenerator,
  measureHandoffs,
  runsInFlight,
  startRelay,
} from "../support/load-generator.ts";

const fencedOut = "agentmatic_fenced_out_total";
const runs = isLong ? 8 : 6;
const workerCount = isLong ? 3 : 2;
/** These runs outlast the heartbeat timeout. */
const input: RelayInput = isLong ? { rounds: 40, width: 2, ms: 60 } : { rounds: 10, width: 2, ms: 150 };

/**
 * Freezes a busy worker outside a transaction. Inside one it would have to be killed, and the runs would finish while
 * its replacement starts.
 */
async function freezeBusyWorker(
  cluster: Cluster,
): Promise<{ worker: WorkerProcess; t: number; held: readonly string[] }> {
  const worker = await until(() => cluster.workers.find(({ pid }) => runsInFlight(cluster, pid).size >= 2), {
    what: "a worker in the middle of runs",
    everyMs: 2,
  });
  await freezeBetweenWrites(cluster, worker.child);
  const t = nowMs();
  // Read this immediately, because the runs move as soon as the heartbeat times out.
  const ownedRuns = cluster.latest().flatMap(([runId, { pid }]) => (pid === worker.pid ? [runId] : []));
  await cluster.recordStoredTasks(worker.pid);
  return { worker, t, held: ownedRuns };
}

describe.runIf(process.platform === "linux")("zombies", () => {
  // This test is not concurrent: the other tests' durability checks block this process for seconds, which restarts the
  // coordinator's heartbeat timeout.
  test.each(storeKinds)(
    "%s: hands off a frozen worker's runs, fences it when it resumes and then gives it new runs",
    async (kind) => {
      await using cluster = await Cluster.open(kind);
      const workers = await cluster.startWorkers(workerCount);
      const coordinator = cluster.coordinator(workers.map(({ address }) => address));
      await cluster.ready(coordinator, workerCount);
      const ends = await Promise.all(
        Array.from({ length: runs }, (_, n) => startRelay(cluster, coordinator, `r${n}`, input)),
      );

      await until(() => cluster.latest().length === runs, { what: "every run to start" });
      const { worker, t, held: ownedRuns } = await freezeBusyWorker(cluster);
      await Promise.all(ends.map(({ end }) => end));
      const latencies = measureHandoffs(cluster.starts(), worker.pid, t);
      console.info(
        `${kind}: frozen with ${ownedRuns.length} runs; hand-off latency: ${formatPercentiles(computePercentiles(latencies))}`,
      );
      expect(latencies).toHaveLength(ownedRuns.length);

      const before = await dumpRuns(cluster.saver, cluster.accepted);
      worker.child.signal("SIGCONT");
      await until(async () => (await readMetric(worker, "agentmatic_active_runs")) === 0, {
        what: "the zombie's slots to be free",
        everyMs: 100,
      });
      expect(await readMetric(worker, fencedOut), `fenced runs among ${ownedRuns.join()}`).toBe(ownedRuns.length);
      expect(await dumpRuns(cluster.saver, cluster.accepted)).toBe(before);

      await cluster.ready(coordinator, workerCount);
      const resumedAtMs = nowMs();
      const small = { rounds: 2, width: 2, ms: 20 };
      const newRuns = Array.from({ length: 12 }, (_, n) => startRelay(cluster, coordinator, `late${n}`, small));
      await Promise.all((await Promise.all(newRuns)).map(({ end }) => end));
      const newStarts = cluster.starts().filter((start) => start.pid === worker.pid && start.t > resumedAtMs);
      expect(new Set(newStarts.map(({ runId }) => runId)).size, "new runs on the thawed worker").toBeGreaterThan(0);
      expect(await cluster.verdict()).toMatchObject(cleanVerdict(cluster.accepted.length));
    },
  );

  test.concurrent("sqlite: P20: runs continue after the supervisor kills a worker frozen inside a transaction", async () => {
    await using cluster = await Cluster.open("sqlite");
    const workers = await cluster.startWorkers(2);
    const coordinator = cluster.coordinator(workers.map(({ address }) => address));
    await cluster.ready(coordinator, 2);
    const busy = { rounds: isLong ? 30 : 4, width: 4, ms: 10 };
    const load = new LoadGenerator(
      isLong ? 16 : 8,
      async (runId) => (await startRelay(cluster, coordinator, runId, busy)).end,
    );
    const victim = await until(
      async () => {
        const worker = cluster.workers.find(({ pid }) => runsInFlight(cluster, pid).size >= 2);
        if (!worker) return undefined;
        await freeze(worker.child);
        if ((await lockHolders(cluster.path)).includes(worker.pid)) return worker;
        worker.child.signal("SIGCONT");
        return undefined;
      },
      { what: "a worker to be frozen inside a transaction", timeoutMs: 60_000, everyMs: 3 },
    );
    expect(await killIfHoldingLock(cluster, victim)).toBe(true);
    await load.stop();
    expect(await cluster.verdict()).toMatchObject(cleanVerdict(cluster.accepted.length));
  });

  test.concurrent.each(storeKinds)(
    "%s: the checker detects a zombie's writes when fencing is disabled",
    async (kind) => {
      await using cluster = await Cluster.open(kind);
      const workers = await cluster.startWorkers(workerCount, {
        env: { AGENTMATIC_UNSAFE_NO_FENCE: "1", AGENTMATIC_LOG: "error" },
      });
      const coordinator = cluster.coordinator(
        workers.map(({ address }) => address),
        { heartbeatTimeoutMs: 1_000 },
      );
      await cluster.ready(coordinator, workerCount);
      const ends = await Promise.all(
        Array.from({ length: runs }, (_, n) => startRelay(cluster, coordinator, `r${n}`, input)),
      );
      await until(() => cluster.latest().length === runs, { what: "every run to start" });
      const { worker, t, held: ownedRuns } = await freezeBusyWorker(cluster);
      await until(() => measureHandoffs(cluster.starts(), worker.pid, t).length === ownedRuns.length, {
        what: "the hand-offs",
      });
      worker.child.signal("SIGCONT");
      await until(async () => (await readMetric(worker, "agentmatic_active_runs")) === 0, {
        what: "the zombie to finish its runs",
        everyMs: 100,
      });
      await Promise.allSettled(ends.map(({ end }) => end));
      const verdict = await cluster.verdict().catch(AgentmaticError.from);
      if (verdict instanceof AgentmaticError) {
        // The zombie overwrote a commit that later deltas refer to, so the history is unreadable.
        expect(verdict).toMatchObject({ code: "DataLoss" });
        return;
      }
      console.info(`${kind}, no fence: ${JSON.stringify({ ...verdict, violations: verdict.violations.length })}`);
      expect(verdict.committedTwice).toBeGreaterThan(0);
    },
  );
});
