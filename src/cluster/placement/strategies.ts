/** Load balancing: which of the workers that pass every filter gets the run. */
import { invalid } from "../../errors.ts";
import { HashRing } from "./hash-ring.ts";
import type { Placeable, WorkerView } from "./placement-input-types.ts";

/** Chooses a worker for a run. */
export interface Strategy {
  readonly name: string;
  /**
   * Returns one of `workers`, which is never empty. Their permits already account for this coordinator's dispatches.
   * `eligible` also includes suitable workers with no free slot.
   */
  choose(workers: readonly WorkerView[], run: Placeable, eligible: readonly WorkerView[]): WorkerView;
}

/** Consistent hashing caps each worker's load at this multiple of the mean, rounded up. */
const maxLoadFactor = 1.25;
/** A worker with this much event loop delay counts as overloaded. */
const overloadedLoopDelayMs = 100;
/** Several rings are cached because different graphs and residency rules select different sets of workers. */
const maxCachedRings = 8;

/** Selects how runs are distributed across workers. */
export type LoadBalancing = "least-loaded" | "round-robin" | "consistent-hash";

export const loadBalancings: readonly LoadBalancing[] = ["least-loaded", "round-robin", "consistent-hash"];

/**
 * Chooses the worker with the most free permits. Ties go to the fewest runs from this coordinator, then to the lowest
 * ID.
 *
 * A worker with several coordinators gives more permits to those that already have runs on it, so that rule would keep
 * choosing the same workers. The smallest used share of the permits decides instead, and ties take turns.
 */
export function leastLoaded(): Strategy {
  const inTurn = roundRobin();
  return {
    name: "least-loaded",
    choose: (workers, run, eligible) => {
      const order = workers.every(isShared) ? compareShares : compare;
      const best = workers.reduce((a, b) => (order(b, a) < 0 ? b : a));
      if (order === compare) return best;
      return inTurn.choose(
        workers.filter((worker) => order(worker, best) === 0),
        run,
        eligible,
      );
    },
  };
}

/** Cycles through workers in ID order, so that membership changes do not restart the cycle. */
export function roundRobin(): Strategy {
  let last = "";
  return {
    name: "round-robin",
    choose: (workers) => {
      // A linear scan, because sorting a thousand workers would dominate the cost of placement.
      const after = workers.filter(({ info }) => info.workerId > last);
      const next = (after.length > 0 ? after : workers).reduce((a, b) => (b.info.workerId < a.info.workerId ? b : a));
      last = next.info.workerId;
      return next;
    },
  };
}

/**
 * Consistent hashing with bounded loads (Mirrokni, Thorup, Zadimoghaddam, 2016). A thread's runs go to the worker that
 * has its state cached, unless that worker is overloaded. When a worker joins or leaves, only its threads move.
 */
export function consistentHash(): Strategy {
  const rings: HashRing[] = [];
  return {
    name: "consistent-hash",
    choose: (workers, { threadId }, eligible) => {
      if (workers.length === 1) return workers[0]!;
      const cap = loadCap(eligible);
      const index = cachedRing(rings, eligible).find(threadId, (at) => {
        const worker = eligible[at]!;
        return worker.active < cap && workers.includes(worker);
      });
      // The workers below the cap may be full of other coordinators' runs. Fall back to the least loaded one.
      return index === undefined ? workers.reduce((a, b) => (b.active < a.active ? b : a)) : eligible[index]!;
    },
  };
}

/**
 * Prefers the in-process worker, which saves a network hop. Uses `others` if that worker is unavailable or overloaded.
 */
export function preferLocalWorker(workerId: string, others: Strategy): Strategy {
  return {
    name: others.name,
    choose: (workers, run, eligible) => {
      const local = workers.find(({ info }) => info.workerId === workerId);
      return local && local.loopDelayMs < overloadedLoopDelayMs ? local : others.choose(workers, run, eligible);
    },
  };
}

/** Returns a built-in strategy by name, or a custom one unchanged. Throws `InvalidArgument` for an unknown name. */
export function resolveStrategy(choice: LoadBalancing | Strategy): Strategy {
  if (typeof choice === "object") return choice;
  if (choice === "least-loaded") return leastLoaded();
  if (choice === "round-robin") return roundRobin();
  if (choice === "consistent-hash") return consistentHash();
  throw invalid("loadBalancing", `"${String(choice)}" is not least-loaded, round-robin or consistent-hash`);
}

function compare(a: WorkerView, b: WorkerView): number {
  return b.permits - a.permits || a.active - b.active || (a.info.workerId < b.info.workerId ? -1 : 1);
}

function compareShares(a: WorkerView, b: WorkerView): number {
  return a.active * b.permits - b.active * a.permits || b.permits - a.permits;
}

function isShared({ permits, active, info }: WorkerView): boolean {
  return permits + active < info.slots;
}

/** The most runs that a worker may have after the next run is placed. */
function loadCap(eligible: readonly WorkerView[]): number {
  let active = 1;
  for (const worker of eligible) active += worker.active;
  return Math.ceil((maxLoadFactor * active) / eligible.length);
}

function cachedRing(rings: HashRing[], workers: readonly WorkerView[]): HashRing {
  const known = rings.findIndex((ring) => ring.hasWorkers(workers));
  const ring = rings[known] ?? new HashRing(workers, rings[0]);
  if (known === 0) return ring;
  // Keep the cache in most-recently-used order.
  if (known > 0) rings.splice(known, 1);
  rings.unshift(ring);
  rings.length = Math.min(rings.length, maxCachedRings);
  return ring;
}
