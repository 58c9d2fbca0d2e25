/**
 * Injects every kind of fault in random order under load, then checks the durability guarantee. AGENTMATIC_CHAOS_FAULTS
 * sets the number of faults; a few thousand take hours.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { describe, expect, test } from "vitest";
import type { Coordinator } from "../../../adapters/cluster/mod.ts";
import { AgentmaticError } from "../../../src/mod.ts";
import { isLong, replayable, sampled } from "../../support/seed.ts";
import { until } from "../../support/wait.ts";
import { type ChaosContext, faultKinds, injectFault, proxiedUrl, shuffleFaults } from "./support/chaos-faults.ts";
import { type Cluster, everyStore } from "./support/cluster.ts";
import { cleanVerdict, type Verdict } from "./support/durability-checker.ts";
import {
  computePercentiles,
  formatPercentiles,
  measureHandoffs,
  startRelay,
  type ThreadPosition,
} from "./support/load-generator.ts";
import { openStoreOutage } from "./support/store-outage.ts";
import { TcpProxy } from "./support/tcp-proxy.ts";

const faults = Number(process.env.AGENTMATIC_CHAOS_FAULTS) || (isLong ? 150 : faultKinds.length);
const workersUp = 3;
const lanes = 4;
const runsPerThread = 3;
const input = { rounds: 5, width: 2, ms: 40 };
/** A worker may start tasks for two thirds of its lease, so that window has closed when its heartbeat times out. */
const limits = { silentMs: 2_000, leaseMs: 3_000, takeoverMs: 3_000 };
/** All runs must finish within this time after the last fault, even on a loaded machine. */
const settleMsMax = 180_000;

describe.runIf(process.platform === "linux").concurrent("chaos", () => {
  test.each(sampled(everyStore, 1, 1))(
    `%s: finishes every accepted run with no repeated step or effect after ${faults} random faults`,
    (kind) =>
      replayable(async (random, seed) => {
        await using store = await openStoreOutage(kind);
        const { cluster } = store;
        const wires = new Map<string, TcpProxy>();
        const ways = new Map<string, TcpProxy>();
        for (let n = 0; n < workersUp; n++) {
          const way = kind === "sqlite" ? undefined : await TcpProxy.open(new URL(cluster.url).host);
          const { leaseMs } = limits;
          const { address } = await cluster.startWorker({ leaseMs, store: proxiedUrl(cluster.url, way) });
          wires.set(address, await TcpProxy.open(address));
          if (way) ways.set(address, way);
        }
        const context: ChaosContext = { store, wires, ways, random, limits, input, losses: [], thawed: [] };
        const coordinator = cluster.coordinator(
          [...wires.values()].map(({ address }) => address),
          { silentMs: limits.silentMs, takeoverMs: limits.takeoverMs },
        );
        await cluster.ready(coordinator, workersUp);

        const load = new Lanes(cluster, coordinator);
        const next = shuffleFaults(context);
        const struck: Record<string, number> = {};
        for (let n = 0; n < faults; n++) {
          const fault = next.next().value;
          struck[fault] = (struck[fault] ?? 0) + 1;
          await Promise.race([load.done, injectFault(context, fault, n)]);
          await sleep(random() * 300);
        }
        await inTime(load.stop());
        await inTime(Promise.all(context.thawed));
        await until(
          async () => (await cluster.saver.listRuns({ statuses: ["queued", "running"], limit: 1 })).length === 0,
          { what: "the runs of dead coordinators to end", timeoutMs: settleMsMax, everyMs: 50 },
        );
        await Promise.all([...wires.values(), ...ways.values()].map((wire) => wire.close()));

        const verdict = await cluster.verdict();
        report(`${kind}, seed ${seed}`, struck, verdict, context);
        expect(verdict).toMatchObject(cleanVerdict(cluster.accepted.length));
      }),
    settleMsMax + faults * 20_000,
  );
});

/** Generates load with several runs per thread, submitted together so that they queue behind each other. */
class Lanes {
  /** Settles when all lanes have stopped or one has failed. */
  readonly done: Promise<unknown>;
  #stop = false;

  constructor(cluster: Cluster, coordinator: Coordinator) {
    const lane = async (index: number) => {
      for (let n = 0; !this.#stop; n++) {
        const threadId = `t${index}-${n}`;
        const started = [];
        for (let nth = 1; nth <= runsPerThread; nth++) {
          started.push(await insist(cluster, coordinator, `${threadId}-${nth}`, { threadId, nth }));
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
async function insist(cluster: Cluster, coordinator: Coordinator, runId: string, place: ThreadPosition) {
  return await until(
    () =>
      startRelay(cluster, coordinator, runId, input, place).catch((thrown: unknown) => {
        if (AgentmaticError.is(thrown, "Unavailable")) return undefined;
        throw thrown;
      }),
    { what: `${runId} to be accepted`, timeoutMs: settleMsMax, everyMs: 100 },
  );
}

async function inTime(work: Promise<unknown>): Promise<void> {
  const late = new AbortController();
  const timer = sleep(settleMsMax, undefined, { signal: late.signal }).then(
    () => Promise.reject(new Error(`Runs were still unfinished ${settleMsMax} ms after the last fault.`)),
    () => undefined,
  );
  await Promise.race([work, timer]).finally(() => late.abort());
}

function report(title: string, struck: object, verdict: Verdict, { store, losses }: ChaosContext): void {
  const { accepted, lost, committedTwice, finishedTasksRerun, effectsTwice, ...rest } = verdict;
  const starts = store.cluster.starts();
  const spans = (...of: readonly string[]) =>
    formatPercentiles(
      computePercentiles(
        losses.flatMap(({ fault, t, pid }) => (of.includes(fault) ? measureHandoffs(starts, pid, t) : [])),
      ),
    );
  console.info(
    [
      `${title}: ${faults} faults ${JSON.stringify(struck)}`,
      `${accepted} runs accepted: lost ${lost}, supersteps committed twice ${committedTwice}, finished tasks run again ${finishedTasksRerun}, effects twice ${effectsTwice}`,
      `in-flight tasks repeated ${rest.repeatedInFlight}, effects deduplicated ${rest.effectsDeduplicated}, stale starts ${rest.staleStarts}`,
      `hand-off latency after SIGKILL: ${spans("worker killed", "clock skewed")}; after SIGTERM: ${spans("worker stopped")}`,
    ].join("\n"),
  );
}
