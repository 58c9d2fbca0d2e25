/**
 * Lists the sleeps, signal waits and questions of one checkpoint. A wait is given the times of the pause that it ended: from the
 * run's last stop at the checkpoint, to the wake-up that continued it.
 */

import { discardOffset } from "../../../../engine/calls/waits/wait-for-signal.ts";
import type { RunWaitView } from "../../../../run/api/run-tasks-api.ts";
import { recordsOf } from "../../../../run/former-records.ts";
import { endTimeOf, type RunRecord, workingSinceMs } from "../../../../run/run-record.ts";
import {
  type OpenInterrupt,
  openInterrupts,
  pendingInterrupts,
  resumeValuesIn,
  type StoredResumeValue,
} from "../../../../storage/checkpoint/format/decode-stored-interrupts.ts";
import { isWithinDiscarded, readDiscarded } from "../../../../storage/checkpoint/format/discarded-calls.ts";
import {
  readTails,
  type StoredSegment,
  segmentNumberOf,
} from "../../../../storage/checkpoint/format/stored-timing-spans.ts";
import { summarizeInterrupt } from "../../../../storage/checkpoint/format/summarize-interrupt.ts";
import type { Saver, StoredCommit } from "../../../../storage/checkpoint/saver.ts";
import { readAnswer } from "../../../../storage/waits/resumes/approver-documents.ts";

/** A wait before its result is converted. */
export type FoundWait = Omit<RunWaitView, "result"> & { readonly result?: unknown };

interface WaitRange {
  readonly run: RunRecord;
  readonly nowMs: number;
  /** The thread's current checkpoint. */
  readonly headId: string | null;
}

export async function collectWaits(
  saver: Saver,
  { checkpoint, writes }: StoredCommit,
  { run, nowMs, headId }: WaitRange,
): Promise<FoundWait[]> {
  const isOfEarlierRun = run.spec.kind === "input" && checkpoint.checkpointId === run.state.base;
  // The root graph also stores the interrupts and answers of its subgraphs.
  if (checkpoint.ns !== "" || isOfEarlierRun) return [];
  const pauses = readTails(run, writes);
  const pausedAtMs = (beforeSegment: number) =>
    pauses.findLast(({ number }) => number < beforeSegment)?.atMs ?? checkpoint.atMs ?? workingSinceMs(run);
  const answers = resumeValuesIn(writes);
  const raisedIds = new Set([...answers, ...openInterrupts(writes)].map(({ id }) => id));
  const toEnded = async (answer: StoredResumeValue): Promise<FoundWait> => {
    // The wait has no length if another run has ended it.
    const segment = findSegment(run, answer);
    const endMs =
      segment?.startMs ?? answer.atMs ?? (isTimeout(answer) ? answer.wait?.untilMs : undefined) ?? pausedAtMs(0);
    const startMs = segment ? Math.min(endMs, pausedAtMs(segment.number)) : endMs;
    const isDiscarded = isWithinDiscarded(readDiscarded(writes), answer.id);
    const isInvalid = raisedIds.has(answer.id.replace(/\d+$/, (index) => String(Number(index) + discardOffset)));
    // A timer or a signal can end other waits in the wake-up for an answer.
    const sender = !answer.wait && segment?.answer && (await readAnswer(saver, run, segment.answer));
    return {
      ...describeEnded(answer),
      startMs,
      durationMs: endMs - startMs,
      ...(sender && { answer: sender }),
      ...(isInvalid && { status: "invalid" }),
      ...(isDiscarded && { discarded: true }),
    };
  };
  const isWaiting = run.state.status === "interrupted" && checkpoint.checkpointId === headId;
  // A cleanup handler runs after the wake-up that has stopped the waits.
  const stoppedAtMs =
    pauses.at(-1)?.status === "interrupted" && pauses.at(-1)!.number === segmentNumberOf(run, run.state.woken)
      ? endTimeOf(run)
      : workingSinceMs(run);
  const toOpen = (interrupt: OpenInterrupt): FoundWait => {
    const startMs = pausedAtMs(Number.POSITIVE_INFINITY);
    const durationMs = Math.max(0, (isWaiting ? nowMs : stoppedAtMs) - startMs);
    const status = isWaiting ? "waiting" : "stopped";
    const { id: interruptId, wait } = interrupt;
    return { ...summarizeInterrupt(interrupt), interruptId, status, untilMs: wait?.untilMs, startMs, durationMs };
  };
  const { outcome, base } = run.state;
  const hasStoppedHere = outcome && (outcome.checkpointId ?? base ?? headId) === checkpoint.checkpointId;
  const open = hasStoppedHere ? pendingInterrupts({ writes }).map(toOpen) : [];
  const waits = [...(await Promise.all(answers.map(toEnded))), ...open];
  // Children and the retries of tasks are listed with their own times.
  return waits.filter(({ kind }) => kind !== "child" && kind !== "retry");
}

/** Returns the segment that delivered a resume value. */
function findSegment(run: RunRecord, { runId, woken, answer }: StoredResumeValue): StoredSegment | undefined {
  if (woken) return { number: segmentNumberOf(run, woken), startMs: woken.atMs, answer };
  const record = recordsOf(run).find((former) => former.runId === runId);
  return record && { number: record.ticket, startMs: record.atMs, answer: record.answer };
}

function describeEnded(answer: StoredResumeValue): Omit<FoundWait, "startMs" | "durationMs"> {
  const { id, wait, value, asked = summarizeInterrupt({ id, wait }) } = answer;
  const limit = { ...asked, interruptId: id, untilMs: wait?.untilMs };
  if (asked.kind !== "signal" && asked.kind !== "question") return { ...limit, status: "ended" };
  return isTimeout(answer) ? { ...limit, status: "timed-out" } : { ...limit, status: "ended", result: value };
}

function isTimeout({ wait, signalId }: StoredResumeValue): boolean {
  return wait !== undefined && signalId === undefined;
}
