/** The faults of the chaos test. Each one disrupts the cluster and then restores it. */
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "vitest";
import { until } from "../../../support/wait.ts";
import type { RelayInput } from "../graphs.ts";
import { skewVariable } from "./clock-skew.ts";
import { freeze, killIfHoldingLock, type WorkerProcess } from "./cluster.ts";
import { nowMs } from "./execution-log.ts";
import { runsInFlight } from "./load-generator.ts";
import type { StoreOutage } from "./store-outage.ts";
import type { TcpProxy } from "./tcp-proxy.ts";

/** The cluster under test and the means to disrupt it. */
export interface ChaosContext {
  readonly store: StoreOutage;
  /** Proxies between the coordinators and each worker, keyed by worker address. */
  readonly workerProxies: ReadonlyMap<string, TcpProxy>;
  /** Proxies between each worker and the store, keyed by worker address. Empty for SQLite. */
  readonly storeProxies: ReadonlyMap<string, TcpProxy>;
  readonly random: () => number;
  readonly limits: { readonly heartbeatTimeoutMs: number; readonly leaseMs: number; readonly takeoverMs: number };
  readonly input: RelayInput;
  /** Workers that were lost, and when. */
  readonly losses: { readonly fault: FaultKind; readonly t: number; readonly pid: number }[];
  /** One promise per resumed coordinator, which settles when all of its runs have ended. */
  readonly resumedCoordinators: Promise<unknown>[];
}

/** These names appear in reports. */
export const faultKinds = [
  "worker killed",
  "all workers killed",
  "worker frozen",
  "worker slow",
  "worker stopped",
  "worker partitioned",
  "worker partitioned from the store",
  "coordinator killed",
  "coordinator frozen",
  "store outage",
  "clock skewed",
] as const;
export type FaultKind = (typeof faultKinds)[number];

/** A fault lasts up to this multiple of the relevant timeout, so it only sometimes exceeds it. */
const timeoutFactor = 2;
const maxSlowMs = 5_000;
const maxOutageMs = 5_000;
const maxSkewHours = 12;
/** A timeout for short operations that is generous enough for a loaded machine. */
const waitTimeoutMs = 60_000;

const faults: Record<FaultKind, (context: ChaosContext, n: number) => Promise<void>> = {
  async "worker killed"(context) {
    const victim = await pickBusyWorker(context);
    await kill(context, [victim], "worker killed");
    await replace(context, [victim]);
  },

  async "all workers killed"(context) {
    const all = [...context.store.cluster.workers];
    await kill(context, all, "all workers killed");
    await replace(context, all);
  },

  async "worker frozen"(context) {
    const { cluster } = context.store;
    const victim = await pickBusyWorker(context);
    await freeze(victim.child);
    await cluster.recordStoredTasks(victim.pid);
    // A worker that holds the write lock is killed and has to be replaced.
    if (await keepFrozen(context, victim, context.limits.heartbeatTimeoutMs)) victim.child.signal("SIGCONT");
    else await replace(context, [victim]);
  },

  async "worker slow"(context) {
    const { child } = await pickBusyWorker(context);
    // The worker runs for 10% of the time.
    for (const untilMs = performance.now() + context.random() * maxSlowMs; performance.now() < untilMs; ) {
      child.signal("SIGSTOP");
      await sleep(90);
      child.signal("SIGCONT");
      await sleep(10);
    }
  },

  async "worker stopped"(context) {
    const victim = await pickBusyWorker(context);
    context.losses.push({ fault: "worker stopped", t: nowMs(), pid: victim.pid });
    victim.child.signal("SIGTERM");
    expect(await victim.child.exited).toEqual({ code: 0, signal: null });
    await replace(context, [victim]);
  },

  async "worker partitioned"(context) {
    await partition(context, context.workerProxies, context.limits.heartbeatTimeoutMs);
  },

  async "worker partitioned from the store"(context) {
    await partition(context, context.storeProxies, context.limits.leaseMs);
  },

  async "coordinator killed"(context, n) {
    const child = await spawnCoordinator(context, n);
    await sleep(context.random() * 500);
    await child.kill();
  },

  async "coordinator frozen"(context, n) {
    const child = await spawnCoordinator(context, n);
    await freeze(child);
    if (!(await keepFrozen(context, { child, pid: child.pid }, context.limits.takeoverMs))) return;
    child.signal("SIGCONT");
    // The coordinator must report the end of every run, including runs that were taken over.
    const reported = child.line(/^all ended$/, { timeoutMs: 10 * waitTimeoutMs }).then(() => child.kill());
    reported.catch(() => undefined);
    context.resumedCoordinators.push(reported);
  },

  async "store outage"(context) {
    const { store, random } = context;
    const victim = random() < 0.5 ? await pickBusyWorker(context) : undefined;
    await store.takeDown();
    await victim?.child.kill();
    await sleep(random() * maxOutageMs);
    await store.restore();
    if (!victim) return;
    await store.cluster.recordStoredTasks(victim.pid);
    await replace(context, [victim]);
  },

  async "clock skewed"(context) {
    const victim = await pickBusyWorker(context);
    await kill(context, [victim], "clock skewed");
    const hours = (context.random() * 2 - 1) * maxSkewHours;
    const load = `--import=${join(import.meta.dirname, "clock-skew.ts")}`;
    await replace(context, [victim], { NODE_OPTIONS: load, [skewVariable]: String(hours) });
  },
};

export function injectFault(context: ChaosContext, kind: FaultKind, n: number): Promise<void> {
  return faults[kind](context, n);
}

/** Store partitions do not apply to SQLite. */
export function applicableFaults({ storeProxies }: ChaosContext): FaultKind[] {
  return faultKinds.filter((kind) => storeProxies.size > 0 || kind !== "worker partitioned from the store");
}

/** Stalls or resets a worker's connections for a random time around `limitMs`. */
async function partition(
  context: ChaosContext,
  proxies: ReadonlyMap<string, TcpProxy>,
  limitMs: number,
): Promise<void> {
  const proxy = proxies.get((await pickBusyWorker(context)).address)!;
  const mode = context.random() < 0.5 ? "stall" : "refuse";
  proxy[mode](true);
  await sleep(context.random() * timeoutFactor * limitMs);
  proxy[mode](false);
}

/** Rewrites a store URL to go through the proxy, if there is one. */
export function proxiedUrl(url: string, proxy: TcpProxy | undefined): string {
  if (!proxy) return url;
  const [, port = ""] = proxy.address.split(":");
  return Object.assign(new URL(url), { port }).href;
}

/** A worker that is executing nodes right now. */
function pickBusyWorker({ store: { cluster }, random }: ChaosContext): Promise<WorkerProcess> {
  return until(
    () => {
      const worker = cluster.workers[Math.floor(random() * cluster.workers.length)];
      return worker && runsInFlight(cluster, worker.pid).size > 0 ? worker : undefined;
    },
    { what: "a busy worker", timeoutMs: waitTimeoutMs, everyMs: 5 },
  );
}

async function kill(
  { store, losses }: ChaosContext,
  victims: readonly WorkerProcess[],
  fault: FaultKind,
): Promise<void> {
  for (const { pid } of victims) losses.push({ fault, t: nowMs(), pid });
  await Promise.all(victims.map(({ child }) => child.kill()));
  for (const { pid } of victims) await store.cluster.recordStoredTasks(pid);
}

/** Starts replacement workers at the same addresses, so that coordinators find them. */
async function replace(
  { store, storeProxies, limits }: ChaosContext,
  dead: readonly WorkerProcess[],
  env = {},
): Promise<void> {
  const { cluster } = store;
  const { leaseMs } = limits;
  for (const worker of dead) cluster.workers.splice(cluster.workers.indexOf(worker), 1);
  const start = ({ address: listen }: WorkerProcess) =>
    cluster.startWorker({ listen, leaseMs, env, store: proxiedUrl(cluster.url, storeProxies.get(listen)) });
  await Promise.all(dead.map(start));
}

/** Leaves a process frozen for a random time around `limitMs`. Returns false if it had to be killed. */
async function keepFrozen(
  { store: { cluster }, random }: ChaosContext,
  frozen: Parameters<typeof killIfHoldingLock>[1],
  limitMs: number,
): Promise<boolean> {
  const untilMs = performance.now() + random() * timeoutFactor * limitMs;
  do {
    if (await killIfHoldingLock(cluster, frozen)) return false;
    await sleep(50);
  } while (performance.now() < untilMs);
  return true;
}

/** Spawns an additional coordinator that submits four runs. */
function spawnCoordinator({ store: { cluster }, workerProxies, limits, input }: ChaosContext, n: number) {
  const runs = Array.from({ length: 4 }, (_, nth) => ({ runId: `k${n}-${nth}`, graph: "relay", input }) as const);
  const workers = [...workerProxies.values()].map(({ address }) => address);
  return cluster.coordinatorChild({ workers, takeoverMs: limits.takeoverMs, runs });
}
