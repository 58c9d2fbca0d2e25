/** Ends the pause of one particular run. */

import { dueState, wokenState } from "../../run/lifecycle/pause-transitions.ts";
import type { RunRecord, RunSpec, RunState } from "../../run/run-record.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { announceThreadChange } from "./thread-watchers.ts";

export interface WakeOptions {
  /** Becomes the run's coordinator. Null if the caller executes the run itself. */
  readonly coordinator: string | null;
  readonly atMs: number;
  /** The paused state to wake from, such as that of a reopened run. Default: the run's own. */
  readonly from?: RunState | undefined;
  readonly spec?: RunSpec | undefined;
  /** Set if the run is due already, and the caller need not know why it was not woken. */
  readonly onlyIfFree?: boolean;
}

/**
 * Queues the run's next attempt, whether or not it is due. If another run holds its thread, it stays paused and becomes due. Returns the
 * stored record, or undefined if `run` is out of date.
 */
export async function wakeRun(saver: Saver, run: RunRecord, options: WakeOptions): Promise<RunRecord | undefined> {
  const { coordinator, atMs, spec } = options;
  const paused = { ...(options.from ?? run.state), revision: run.state.revision };
  const woken = await saver.waits.replaceRun(run, { state: wokenState(paused, coordinator, atMs), spec, active: true });
  // The first write fails if the thread is busy or the revision is out of date. The second tells them apart, since only the latter fails
  // it.
  const stored = woken || options.onlyIfFree ? woken : await makeDue(saver, run, paused, spec);
  if (stored) announceThreadChange(saver, run.spec.threadId);
  return stored;
}

/**
 * A cancellation takes two writes, because an answer could undo a single one:
 *
 * 1. The answer's sender reads revision 7.
 * 2. The cancellation stores revision 8, with the due time 0.
 * 3. The answer's message finds that due time, and changes nothing.
 * 4. The sender takes revision 8 for the effect of its message, and wakes the run from the state that it has read.
 *
 * The first write therefore has the due time 1, which is just as overdue, but which a message does change.
 */
async function makeDue(
  saver: Saver,
  run: RunRecord,
  paused: RunState,
  spec: RunSpec | undefined,
): Promise<RunRecord | undefined> {
  const due = dueState(paused);
  const { pause, cancelRequested } = run.state;
  if (!pause || pause.dueMs === 0 || cancelRequested || !due.cancelRequested)
    return await saver.waits.replaceRun(run, { state: due, spec });
  const first = await saver.waits.replaceRun(run, { state: { ...due, pause: { ...pause, dueMs: 1 } }, spec });
  return first && ((await saver.waits.replaceRun(first, { state: dueState(first.state) })) ?? first);
}
