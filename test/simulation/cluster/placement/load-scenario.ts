/** Generates load for a simulated fleet and measures the outcome. */
import type { Strategy } from "../../../../src/cluster/placement/strategies.ts";
import { divideSlots } from "../../../../src/cluster/worker/api/allocate-slots-to-coordinators.ts";
import { generator } from "../../../support/seed.ts";
import { EventQueue } from "./event-queue.ts";
import { Fleet, Run, type Worker } from "./fleet.ts";

export interface Scenario {
  readonly strategy: () => Strategy;
  readonly seed: number;
  readonly workers: number;
  readonly slots: number;
  readonly coordinators: number;
  /** The offered load, as a fraction of all slots. */
  readonly load: number;
  /** The fraction of runs sent to the first coordinator. By default, runs are spread evenly. */
  readonly firstCoordinatorShare?: number;
  /** The mean of the log-normal run durations. */
  readonly workMs: number;
  /** The number of threads. Half of the runs go to 1% of them. */
  readonly threads: number;
  readonly durationMs: number;
  /** The one-way latency between coordinators and workers. */
  readonly delayMs: number;
  /** The interval at which a worker is killed and replaced. */
  readonly churnIntervalMs?: number;
  readonly divide?: typeof divideSlots;
}

export interface Outcome {
  readonly accepted: number;
  readonly lost: number;
  readonly endedTwice: number;
  readonly rejections: number;
  /** The sorted times from admission to start, excluding dispatch latency. */
  readonly waitsMs: readonly number[];
  /** The ratio of the busiest worker's load to the mean, sampled every second. */
  readonly imbalance: number;
  /** The fraction of runs that started on a different worker than their thread's previous run. */
  readonly moved: number;
}

/** With this standard deviation of the log duration, a tenth of the runs take over twice the mean. */
const sigma = 1;
const settleMs = 2_000;
const drainTimeoutMs = 3_600_000;

export function simulate(scenario: Scenario): Outcome {
  const { workers, slots, coordinators, delayMs, durationMs, strategy, churnIntervalMs } = scenario;
  const events = new EventQueue();
  const random = generator(scenario.seed);
  const fleet = new Fleet({ events, random, coordinators, strategy, delayMs, divide: scenario.divide ?? divideSlots });
  for (let index = 0; index < workers; index++) fleet.join(slots);
  events.run(() => false, settleMs);

  const runs: Run[] = [];
  const affinity = new ThreadAffinity(fleet);
  const arrive = createRunGenerator(scenario, random, affinity);
  const warmUpMs = 3 * scenario.workMs;
  const endMs = events.nowMs + warmUpMs + durationMs;
  const next = () => {
    if (events.nowMs >= endMs) return;
    const run = arrive(runs.length, events.nowMs);
    runs.push(run);
    fleet.coordinators[pickCoordinator(scenario, random)]!.submit(run);
    events.after((-Math.log(1 - random()) * scenario.workMs) / (scenario.load * workers * slots), next);
  };
  next();
  const replaceWorker = () => {
    if (churnIntervalMs === undefined || events.nowMs >= endMs) return;
    fleet.kill(fleet.workers[Math.floor(random() * fleet.workers.length)]!);
    fleet.join(slots);
    events.after(churnIntervalMs, replaceWorker);
  };
  if (churnIntervalMs !== undefined) events.after(churnIntervalMs, replaceWorker);
  // The warm-up is not measured, because no run waits until the fleet has filled up.
  events.run(() => false, warmUpMs);
  const before = runs.length;
  const imbalances: number[] = [];
  while (events.nowMs < endMs) {
    events.run(() => false, 1_000);
    imbalances.push(imbalanceOf(fleet.workers));
  }
  events.run(() => affinity.busy.size === 0, drainTimeoutMs);
  return {
    accepted: runs.length,
    lost: runs.filter(({ endCount }) => endCount === 0).length,
    endedTwice: runs.filter(({ endCount }) => endCount > 1).length,
    rejections: fleet.rejections,
    waitsMs: runs
      .slice(before)
      .map(({ startedMs = Number.POSITIVE_INFINITY, arrivedMs }) => startedMs - arrivedMs - delayMs)
      .sort((a, b) => a - b),
    imbalance: imbalances.reduce((sum, value) => sum + value, 0) / imbalances.length,
    moved: affinity.moved / Math.max(1, affinity.returned),
  };
}

/** Tracks each thread's last worker, and which threads are busy, since a thread executes one run at a time. */
class ThreadAffinity {
  readonly busy: Set<string> = new Set();
  readonly #last: Map<string, Worker> = new Map();
  returned = 0;
  moved = 0;

  constructor(fleet: Fleet) {
    fleet.onStart = ({ threadId }, worker) => {
      const last = this.#last.get(threadId);
      if (last) this.returned++;
      if (last && last !== worker) this.moved++;
      this.#last.set(threadId, worker);
    };
    fleet.onEnd = ({ threadId }) => this.busy.delete(threadId);
  }
}

function createRunGenerator({ threads, workMs }: Scenario, random: () => number, { busy }: ThreadAffinity) {
  return (number: number, nowMs: number): Run => {
    let threadId = "";
    do {
      const poolSize = random() < 0.5 ? Math.ceil(threads / 100) : threads;
      threadId = `thread-${Math.floor(random() * poolSize)}`;
    } while (busy.has(threadId));
    busy.add(threadId);
    const normal = Math.sqrt(-2 * Math.log(1 - random())) * Math.cos(2 * Math.PI * random());
    return new Run(`run-${number}`, threadId, workMs * Math.exp(sigma * normal - sigma ** 2 / 2), nowMs);
  };
}

function pickCoordinator(
  { coordinators, firstCoordinatorShare = 1 / coordinators }: Scenario,
  random: () => number,
): number {
  if (coordinators === 1 || random() < firstCoordinatorShare) return 0;
  return 1 + Math.floor(random() * (coordinators - 1));
}

function imbalanceOf(workers: readonly Worker[]): number {
  const counts = workers.map(({ running }) => running.size);
  const mean = counts.reduce((sum, count) => sum + count, 0) / counts.length;
  return mean === 0 ? 1 : Math.max(...counts) / mean;
}

/** Returns a percentile of sorted values. `share` ranges from 0 to 1. */
export function percentile(sorted: readonly number[], share: number): number {
  return sorted[Math.min(sorted.length - 1, Math.floor(sorted.length * share))] ?? Number.NaN;
}

export function mean(values: readonly number[]): number {
  return values.reduce((sum, value) => sum + value, 0) / values.length;
}
