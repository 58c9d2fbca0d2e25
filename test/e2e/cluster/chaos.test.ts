/**
 * Injects every kind of fault in random order under load, then checks the durability guarantee. AGENTMATIC_CHAOS_FAULTS
 * sets the number of faults; a few thousand take hours.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { describe, expect, test } from "vitest";
import type { Coordinator } from "../../../adapters/cluster/mod.ts";
import { AgentmaticError } from "../../../src/mod.ts";
import { isLong, replayable, sampled, scaled } from "../../support/seed.ts";
import { until } from "../../support/wait.ts";
import { applicableFaults, type ChaosContext, faultKinds, injectFault, proxiedUrl } from "./support/chaos-faults.ts";
import { type Cluster, everyStore } from "./support/cluster.ts";
import { cleanVerdict, type Verdict } from "./support/durability-checker.ts";
import {
  computePercentiles,
  formatPercentiles,
  measureHandoffs,
  startRelay,
  type ThreadPosition,
} from "./support/load-generator.ts";
import { shuffleFaults } from "./support/shuffle-faults.ts";
import { openStoreOutage } from "./support/store-outage.ts";
import { TcpProxy } from "./support/tcp-proxy.ts";

const faults = Number(process.env.AGENTMATIC_CHAOS_FAULTS) || scaled(faultKinds.length, 150);
const workerCount = 3;
const lanes = 4;
const runsPerThread = 3;
const input = isLong ? { rounds: 5, width: 2, ms: 40 } : { rounds: 3, width: 2, ms: 80 };
/** A worker may start tasks for two thirds of its lease, so that window has closed when its heartbeat times out. */
const limits = { heartbeatTimeoutMs: 2_000, leaseMs: 3_000, takeoverMs: 3_000 };
/** All runs must finish within this time after the last fault, even on a loaded machine. */
const settleTimeoutMs = 180_000;

describe.runIf(process.platform === "linux").concurrent("chaos", () => {
  test.each(sampled(everyStore, 1, 1))(
    `%s: finishes every accepted run with no repeated step or effect after ${faults} random faults`,
    (kind) =>
      replayable(async (random, seed) => {
        await using store = await openStoreOutage(kind);
        const { cluster } = store;
        const workerProxies = new Map<string, TcpProxy>();
        const storeProxies = new Map<string, TcpProxy>();
        for (let n = 0; n < workerCount; n++) {
          const storeProxy = kind === "sqlite" ? undefined : await TcpProxy.open(new URL(cluster.url).host);
          const { leaseMs } = limits;
          const { address } = await cluster.startWorker({ leaseMs, store: proxiedUrl(cluster.url, storeProxy) });
          workerProxies.set(address, await TcpProxy.open(address));
          if (storeProxy) storeProxies.set(address, storeProxy);
        }
        const context: ChaosContext = {
          store,
          workerProxies,
          storeProxies,
          random,
          limits,
          input,
          losses: [],
          resumedCoordinators: [],
        };
        const coordinator = cluster.coordinator(
          [...workerProxies.values()].map(({ address }) => address),
          { heartbeatTimeoutMs: limits.heartbeatTimeoutMs, takeoverMs: limits.takeoverMs },
        );
        await cluster.ready(coordinator, workerCount);

        const load = new QueuedRunLoad(cluster, coordinator);
        const next = shuffleFaults(applicableFaults(context), random);
        const faultCounts: Record<string, number> = {};
        for (let n = 0; n < faults; n++) {
          const fault = next.next().value;
          faultCounts[fault] = (faultCounts[fault] ?? 0) + 1;
          await Promise.race([load.done, injectFault(context, fault, n)]);
          await sleep(random() * 300);
        }
        await withSettleTimeout(load.stop());
        await withSettleTimeout(Promise.all(context.resumedCoordinators));
        await until(
          async () => (await cluster.saver.listRuns({ statuses: ["queued", "running"], limit: 1 })).length === 0,
          { what: "the runs of dead coordinators to end", timeoutMs: settleTimeoutMs, everyMs: 50 },
        );
        await Promise.all([...workerProxies.values(), ...storeProxies.values()].map((proxy) => proxy.close()));

        const verdict = await cluster.verdict();
        report(`${kind}, seed ${seed}`, faultCounts, verdict, context);
        expect(verdict).toMatchObject(cleanVerdict(cluster.accepted.length));
      }),
    settleTimeoutMs + faults * 20_000,
  );
});

/** Generates load with several runs per thread, submitted together so that they queue behind each other. */
class QueuedRunLoad {
  /** Settles when all lanes have stopped or one has failed. */
  readonly done: Promise<unknown>;
  #stop = false;

  constructor(cluster: Cluster, coordinator: Coordinator) {
    const lane = async (index: number) => {
      for (let n = 0; !this.#stop; n++) {
        const threadId = `t${index}-${n}`;
        const started = [];
        for (let nth = 1; nth <= runsPerThread; nth++) {
          started.push(await startWithRetry(cluster, coordinator, `${threadId}-${nth}`, { threadId, nth }));
        }
        await Promise.all(started.map(({ end }) => end));
      }
    };
    this.done = Promise.all(Array.from({ length: lanes }, (_, index) => lane(index)));
    this.done.catch(() => undefined);
  }

  async stop(): Promise<void> {
    this.#stop = true;
    await this.done;
  }
}

/** Retries during a store outage. Reusing the run ID deduplicates an admission whose response was lost. */
async function startWithRetry(cluster: Cluster, coordinator: Coordinator, runId: string, position: ThreadPosition) {
  return await until(
    () =>
      startRelay(cluster, coordinator, runId, input, position).catch((thrown: unknown) => {
        if (AgentmaticError.is(thrown, "Unavailable")) return undefined;
        throw thrown;
      }),
    { what: `${runId} to be accepted`, timeoutMs: settleTimeoutMs, everyMs: 100 },
  );
}

async function withSettleTimeout(work: Promise<unknown>): Promise<void> {
  const cancelTimer = new AbortController();
  const timer = sleep(settleTimeoutMs, undefined, { signal: cancelTimer.signal }).then(
    () => Promise.reject(new Error(`Runs were still unfinished ${settleTimeoutMs} ms after the last fault.`)),
    () => undefined,
  );
  await Promise.race([work, timer]).finally(() => cancelTimer.abort());
}

function report(title: string, faultCounts: object, verdict: Verdict, { store, losses }: ChaosContext): void {
  const { accepted, lost, committedTwice, finishedTasksRerun, effectsTwice, ...rest } = verdict;
  const starts = store.cluster.starts();
  const latencies = (...kinds: readonly string[]) =>
    formatPercentiles(
      computePercentiles(
        losses.flatMap(({ fault, t, pid }) => (kinds.includes(fault) ? measureHandoffs(starts, pid, t) : [])),
      ),
    );
  console.info(
    [
      `${title}: ${faults} faults ${JSON.stringify(faultCounts)}`,
      `${accepted} runs accepted: lost ${lost}, supersteps committed twice ${committedTwice}, finished tasks run again ${finishedTasksRerun}, effects twice ${effectsTwice}`,
      `in-flight tasks repeated ${rest.repeatedInFlight}, effects deduplicated ${rest.effectsDeduplicated}, stale starts ${rest.staleStarts}`,
      `hand-off latency after SIGKILL: ${latencies("worker killed", "clock skewed")}; after SIGTERM: ${latencies("worker stopped")}`,
    ].join("\n"),
  );
}
