/**
 * Lists the sleeps, signal waits and questions of one checkpoint. A wait stores no times of its own, so it is given those of the
 * pause that it ended: from the last run that stopped at the checkpoint, to the admission of the run that continued it.
 */

import { discardOffset } from "../../../engine/calls/waits/wait-for-signal.ts";
import type { RunWaitView } from "../../../run/api/run-tasks-api.ts";
import { isResumedByCaller } from "../../../run/chain-links.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import { decodeValue } from "../../../storage/checkpoint/codec/state-codec.ts";
import {
  type OpenInterrupt,
  openInterrupts,
  pendingInterrupts,
  readResumeValues,
  type StoredResumeValue,
} from "../../../storage/checkpoint/format/decode-stored-interrupts.ts";
import { isWithinDiscarded, readDiscarded } from "../../../storage/checkpoint/format/discarded-calls.ts";
import { type TimelineTail, timelineTailTicket } from "../../../storage/checkpoint/format/stored-timing-spans.ts";
import { summarizeInterrupt } from "../../../storage/checkpoint/format/summarize-interrupt.ts";
import type { Saver, StoredCommit } from "../../../storage/checkpoint/saver.ts";
import { readAnswer } from "../../../storage/waits/resumes/approver-documents.ts";

/** A wait before its result is converted. */
export type FoundWait = Omit<RunWaitView, "result"> & { readonly result?: unknown };

interface WaitRange {
  readonly first: RunRecord;
  readonly latest: RunRecord;
  readonly nowMs: number;
  /** The thread's current checkpoint. */
  readonly headId: string | null;
}

export async function collectWaits(
  saver: Saver,
  { checkpoint, writes }: StoredCommit,
  { first, latest, nowMs, headId }: WaitRange,
): Promise<FoundWait[]> {
  const isOfEarlierChain = first.spec.kind === "input" && checkpoint.checkpointId === first.state.base;
  // The root graph also stores the interrupts and answers of its subgraphs.
  if (checkpoint.ns !== "" || isOfEarlierChain) return [];
  const pauses = writes
    .flatMap(({ taskId, data }) => {
      const ticket = timelineTailTicket(taskId);
      return ticket === undefined ? [] : { ticket, data };
    })
    .sort((a, b) => a.ticket - b.ticket);
  const pausedAtMs = (beforeTicket: number) => {
    const pause = pauses.findLast(({ ticket }) => ticket < beforeTicket);
    return pause ? (decodeValue(pause.data) as TimelineTail).atMs : (checkpoint.atMs ?? latest.spec.createdAtMs);
  };
  const answers = writes.filter(({ kind }) => kind === "resume").flatMap(readResumeValues);
  const raisedIds = new Set([...answers, ...openInterrupts(writes)].map(({ id }) => id));
  const toEnded = async (answer: StoredResumeValue): Promise<FoundWait> => {
    // Retention may have deleted the run. The wait then has no length.
    const run = await saver.getRun(answer.runId, { omitInput: true });
    const endMs = run?.spec.createdAtMs ?? (isTimeout(answer) ? answer.wait?.untilMs : undefined) ?? pausedAtMs(0);
    const startMs = run ? Math.min(endMs, pausedAtMs(run.ticket)) : endMs;
    const isDiscarded = isWithinDiscarded(readDiscarded(writes), answer.id);
    const isInvalid = raisedIds.has(answer.id.replace(/\d+$/, (index) => String(Number(index) + discardOffset)));
    // A timer or a signal can end other waits in the run of an answer.
    const sender = run && isResumedByCaller(run.spec) && !answer.wait && (await readAnswer(saver, run.spec));
    return {
      ...describeEnded(answer),
      startMs,
      durationMs: endMs - startMs,
      ...(sender && { answer: sender }),
      ...(isInvalid && { status: "invalid" }),
      ...(isDiscarded && { discarded: true }),
    };
  };
  const isWaiting = latest.state.status === "interrupted" && checkpoint.checkpointId === headId;
  const toOpen = (interrupt: OpenInterrupt): FoundWait => {
    const startMs = pausedAtMs(Number.POSITIVE_INFINITY);
    const durationMs = Math.max(0, (isWaiting ? nowMs : latest.spec.createdAtMs) - startMs);
    const status = isWaiting ? "waiting" : "stopped";
    const { id: interruptId, wait } = interrupt;
    return { ...summarizeInterrupt(interrupt), interruptId, status, untilMs: wait?.untilMs, startMs, durationMs };
  };
  const { outcome, base } = latest.state;
  const hasStoppedHere = outcome && (outcome.checkpointId ?? base ?? headId) === checkpoint.checkpointId;
  const open = hasStoppedHere ? pendingInterrupts({ writes }).map(toOpen) : [];
  const waits = [...(await Promise.all(answers.map(toEnded))), ...open];
  // Children and the retries of tasks are listed with their own times.
  return waits.filter(({ kind }) => kind !== "child" && kind !== "retry");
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
