/** Finds the signals that an ended run did not consume. They stay in the inbox, and every report of the run's end lists them. */

import type { UnhandledSignal } from "../../../run/api/run-response-types.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import { isUnreadable } from "../../../run/store/document-scans-and-updates.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { decodeInbox, inboxPrefix, signalsFor } from "../signal-inbox.ts";
import { readWholeInbox } from "../signal-overflow.ts";
import type { StoredSignal } from "../stored-inbox.ts";

const maxNames = 100;

/**
 * Takes any record of a run that has ended, and returns the field for its reports. A signal to the whole thread counts
 * until a later run has started, which may still take it. The caller must have checked the thread's residency rule.
 */
export async function readUnhandledSignals(
  saver: Saver,
  { spec }: RunRecord,
): Promise<{ readonly unhandledSignals?: readonly UnhandledSignal[] }> {
  const { threadId } = spec;
  const runId = spec.runId;
  let left = (await listSignals(saver, threadId, runId)).filter(({ isDelivered }) => !isDelivered);
  if (left.some((signal) => signal.runId === undefined) && !(await wroteLast(saver, threadId, runId)))
    left = left.filter((signal) => signal.runId === runId);
  const unhandledSignals = [...Map.groupBy(left, ({ name }) => name)]
    .slice(0, maxNames)
    .map(([name, signals]) => ({ name, count: signals.length, lastSentAtMs: signals.at(-1)!.sentAtMs }));
  return unhandledSignals.length > 0 ? { unhandledSignals } : {};
}

/** Treats an unreadable inbox as empty, so that the run itself stays readable. */
async function listSignals(saver: Saver, threadId: string, runId: string): Promise<StoredSignal[]> {
  try {
    const inbox = decodeInbox(await saver.getDocument(inboxPrefix + threadId));
    return signalsFor(runId, await readWholeInbox(saver, threadId, inbox));
  } catch (thrown) {
    if (isUnreadable(thrown)) return [];
    throw thrown;
  }
}

async function wroteLast(saver: Saver, threadId: string, runId: string): Promise<boolean> {
  const writerId = (await saver.head(threadId))?.runId;
  const writer = writerId ? await saver.getRun(writerId, { omitInput: true }) : undefined;
  return !writer || writer.spec.runId === runId;
}
