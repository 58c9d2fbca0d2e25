/** Finds the signals that an ended run did not consume. They stay in its thread's mail, and every report of the run's end lists them. */

import type { UnhandledSignal } from "../../../run/api/run-response-types.ts";
import { isWriter } from "../../../run/former-records.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import { isUnreadable } from "../../../run/store/document-scans-and-updates.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { readWriter } from "../thread-runs/read-writer.ts";
import { mayPassSignals, readSignals, type StoredSignal } from "./stored-messages.ts";

const maxNames = 100;

/**
 * Takes a run that has ended, and returns the field for its reports. A signal to the whole thread counts until a later run has
 * started, which may still take it. The caller must have checked the thread's residency rule.
 */
export async function readUnhandledSignals(
  saver: Saver,
  run: RunRecord,
): Promise<{ readonly unhandledSignals?: readonly UnhandledSignal[] }> {
  const { threadId, runId } = run.spec;
  const isPassedOn = ({ submission, isDiscarded }: StoredSignal) => submission && !isDiscarded && mayPassSignals(run);
  let left = (await listSignals(saver, threadId)).filter(
    (signal) => (signal.runId ?? runId) === runId && !isPassedOn(signal),
  );
  if (left.some((signal) => signal.runId === undefined) && !(await wroteLast(saver, run)))
    left = left.filter((signal) => signal.runId === runId);
  const unhandledSignals = [...Map.groupBy(left, ({ name }) => name)]
    .slice(0, maxNames)
    .map(([name, signals]) => ({ name, count: signals.length, lastSentAtMs: signals.at(-1)!.sentAtMs }));
  return unhandledSignals.length > 0 ? { unhandledSignals } : {};
}

/** Treats unreadable mail as empty, so that the run itself stays readable. */
async function listSignals(saver: Saver, threadId: string): Promise<StoredSignal[]> {
  try {
    return await readSignals(saver, threadId);
  } catch (thrown) {
    if (isUnreadable(thrown)) return [];
    throw thrown;
  }
}

async function wroteLast(saver: Saver, run: RunRecord): Promise<boolean> {
  const writerId = (await saver.head(run.spec.threadId))?.runId;
  return (
    !writerId || isWriter(run, writerId) || !(await readWriter(saver, run.spec.threadId, writerId, { omitInput: true }))
  );
}
