/** Waits at the pause of a run by reading its record. `invoke`, chats and the runs API share this. */

import { type Ports, sleep, type Timers } from "../../ports.ts";
import { virtualPollIntervalMs } from "../../run/background-job.ts";
import { isInfrastructureError } from "../../run/errors/transient-store-errors.ts";
import { anyone, type RunRecord } from "../../run/run-record.ts";
import type { RunSummary } from "../../run/run-summary.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { watchThread } from "./thread-watchers.ts";
import { wakeRun } from "./wake-run.ts";

export interface AwaitWakeUpOptions {
  /** Aborting it ends the wait after one more read, so the returned record may still be at the pause. */
  readonly signal?: AbortSignal | undefined;
  /** Set to false if no caller awaits the result. The wait then does not keep the process alive, or give up during an outage. */
  readonly keepAlive?: boolean | undefined;
  /** Also returns the record once its pause is due, for a caller that wakes the run itself. */
  readonly untilDue?: boolean | undefined;
}

/** The store is read less often the longer the wait has lasted, within these bounds. */
const minCheckMs = 100;
const maxCheckMs = 5_000;
/** The caller gets the error after this many reads in a row have failed. The run keeps waiting. */
const maxFailedChecks = 20;
/** How long a due run is left to the coordinators, whose wake-up needs fewer writes. */
const wakerGraceMs = 250;

/** By run ID, how many callers in this process will wake the run themselves. */
const awaitedRuns: WeakMap<Saver, Map<string, number>> = new WeakMap();

/** Returns the run's record, without its input, once it has left the pause that `run` shows. Returns undefined if it was deleted. */
export async function awaitWakeUp(
  saver: Saver,
  run: RunSummary,
  ports: Ports,
  { signal, keepAlive = true, untilDue = false }: AwaitWakeUpOptions = {},
): Promise<RunRecord | undefined> {
  const { runId, threadId, createdAtMs } = run.spec;
  const { attempt } = run.state;
  const timers: Timers = { after: (ms, callback) => ports.timers.after(ms, callback, { keepAlive }) };
  const startedMs = ports.clock.monotonicMs();
  const countCaller = untilDue && keepAlive ? (change: number) => countCallers(saver, runId, change) : undefined;
  for (let failures = 0; ; ) {
    countCaller?.(1);
    const changed = new AbortController();
    const onChange = () => changed.abort();
    const unwatch = watchThread(saver, threadId, onChange);
    signal?.addEventListener("abort", onChange);
    try {
      const current = await saver.getRun(runId, { omitInput: true });
      if (current?.spec.threadId !== threadId || current.spec.createdAtMs !== createdAtMs) return undefined;
      if (!isPausedAt(current, attempt) || signal?.aborted || (untilDue && isDue(current, ports))) return current;
      failures = 0;
      const dueMs = current.state.pause?.dueMs;
      await sleep(timers, followDelayMs(ports, startedMs, dueMs), changed.signal).catch(() => undefined);
    } catch (thrown) {
      if (!isInfrastructureError(thrown) || signal?.aborted || (keepAlive && ++failures >= maxFailedChecks))
        throw thrown;
      await sleep(timers, followDelayMs(ports, startedMs), changed.signal).catch(() => undefined);
    } finally {
      countCaller?.(-1);
      unwatch();
      signal?.removeEventListener("abort", onChange);
    }
  }
}

/**
 * Like `awaitWakeUp`, for a caller on a cluster. Not every coordinator works in the background, so it wakes a run that stays due for
 * `graceMs`. The caller must then join the run, which makes its coordinator adopt it.
 */
export async function awaitNextAttempt(
  { saver, ports }: { readonly saver: Saver; readonly ports: Ports },
  paused: RunSummary,
  signal: AbortSignal | undefined,
  graceMs: number = wakerGraceMs,
): Promise<RunRecord | undefined> {
  const isWaiting = (run: RunRecord | undefined): run is RunRecord =>
    run !== undefined && isPausedAt(run, paused.state.attempt) && !signal?.aborted;
  for (let delayMs = graceMs; ; delayMs = Math.min(maxCheckMs, 2 * delayMs + minCheckMs)) {
    let run = await awaitWakeUp(saver, paused, ports, { signal, untilDue: true });
    if (isWaiting(run) && delayMs > 0) {
      const grace = new AbortController();
      const cancelTimer = ports.timers.after(delayMs, () => grace.abort());
      const stop = signal ? AbortSignal.any([signal, grace.signal]) : grace.signal;
      run = await awaitWakeUp(saver, paused, ports, { signal: stop }).finally(cancelTimer);
    }
    if (!isWaiting(run)) return run;
    const woken = await wakeRun(saver, run, { coordinator: anyone, atMs: ports.clock.wallMs() }).catch((thrown) => {
      if (!isInfrastructureError(thrown)) throw thrown;
    });
    if (woken && !woken.state.pause) return woken;
  }
}

/** Whether a caller in this process waits for the run to become due, in order to wake it and receive its events. */
export function isAwaitedByCaller(saver: Saver, runId: string): boolean {
  return awaitedRuns.get(saver)?.has(runId) ?? false;
}

function countCallers(saver: Saver, runId: string, change: number): void {
  const counts = awaitedRuns.get(saver) ?? new Map<string, number>();
  const count = (counts.get(runId) ?? 0) + change;
  if (count > 0) counts.set(runId, count);
  else counts.delete(runId);
  awaitedRuns.set(saver, counts);
}

/** Whether the run is at the pause that followed this attempt. */
export function isPausedAt({ state }: RunSummary, attempt: number): boolean {
  return state.pause !== undefined && state.attempt === attempt;
}

export function isDue({ state }: RunSummary, { clock }: Pick<Ports, "clock">): boolean {
  return (state.pause?.dueMs ?? Number.POSITIVE_INFINITY) <= clock.wallMs();
}

/**
 * Returns the delay before a waiting caller reads the run again. It grows by a tenth of the time since the monotonic `startedMs`, but never
 * passes `dueMs`, which is wall time.
 */
export function followDelayMs(
  { clock, timers }: Ports,
  startedMs: number,
  dueMs: number = Number.POSITIVE_INFINITY,
): number {
  const limitMs = timers.virtual ? virtualPollIntervalMs : maxCheckMs;
  const nowMs = clock.wallMs();
  const backoffMs = minCheckMs + (clock.monotonicMs() - startedMs) / 10;
  // Another process is about to wake a run that is due, so the delay starts to grow again from the due time.
  const untilNextMs = dueMs > nowMs ? dueMs - nowMs : minCheckMs + (nowMs - dueMs) / 10;
  return Math.ceil(Math.min(limitMs, backoffMs, untilNextMs));
}
