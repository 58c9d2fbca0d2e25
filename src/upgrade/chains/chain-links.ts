/**
 * Before release 0.9, a pause ended a record, and each wake-up, answer and retry was a new one. The records of one submission form a
 * chain. These functions decide from the records alone which of them belong to it, as release 0.8 did.
 */

import { canRetry, isAnswerRejection } from "../../run/classify-run-end.ts";
import { deriveRunId } from "../../run/derived-ids/derive-run-id.ts";
import { isPlaceholderRun } from "../../run/lifecycle/claim-only-runs.ts";
import { isTerminal, noteOf, type RunAnswer, type RunRecord, type RunSpec } from "../../run/run-record.ts";
import { decodeValue } from "../../storage/checkpoint/codec/state-codec.ts";

/** `wake` ends or cancels a pause, and `retry` repeats a failure. A caller's resume is an `answer` after a pause, or else `continue`. */
type LinkKind = "wake" | "retry" | "answer" | "continue";

interface ChainLink {
  /** The ID of the chain's first record. */
  readonly id: string;
  /** The ID of the chain's latest record when this one was admitted. */
  readonly after: string;
  readonly link: LinkKind;
  /** When the chain's first record was admitted. */
  readonly startedAtMs?: number;
  /** The chain's latest answer. With `runId`, the names are in that record's approver document. */
  readonly answer?: RunAnswer & { readonly runId?: string };
  /** The IDs of the interrupts that this record answers. */
  readonly questions?: readonly string[];
}

export interface OldRecord extends RunRecord {
  /** `chain` is absent for a first record, and before release 0.3. */
  readonly spec: RunSpec & { readonly chain?: ChainLink; readonly holdable?: true };
}

/** In the order of admission, and never empty. */
export type Chain = readonly OldRecord[];

const maxBaseBytes = 200;
const wakeIdPattern = /^(.*)~wake([1-9]\d{0,11})$/s;
const retrySuffix = "~retry";

/** Returns `order~wake1` for `order`, `order~wake2` for `order~wake1`, and so on. */
export function wakeRunId(runId: string): string {
  const [, base = runId, count = "0"] = wakeIdPattern.exec(runId) ?? [];
  return deriveRunId(base, `~wake${Number(count) + 1}`, maxBaseBytes);
}

function baseRunId(runId: string): string {
  return runId.replace(/(~wake[1-9]\d*|~retry)+$/, "");
}

/** Returns the ID of the chain's first record. Releases before 0.3 linked records only by their IDs. */
export function submittedRunId(record: OldRecord): string {
  const { chain, runId } = record.spec;
  return chain?.id ?? (linkKindOf(record) ? baseRunId(runId) : runId);
}

/** Returns how a record continues its chain, or undefined for a first record. */
export function linkKindOf({ spec: { chain, runId, kind, namedReplay }, state }: OldRecord): LinkKind | undefined {
  if (chain) return chain.link;
  // A chain whose first record had expired has been folded into a later one, and a new run may have any ID.
  if (namedReplay || noteOf(state).formerRecords) return undefined;
  if (runId.endsWith(retrySuffix)) return "retry";
  return kind === "resume" && wakeIdPattern.test(runId) ? "wake" : undefined;
}

export function isResumedByCaller({ spec: { chain } }: OldRecord): boolean {
  return chain?.link === "answer" || chain?.link === "continue";
}

/** Whether the record has ended at a pause, or as held. */
export function hasEndedAsPause({ spec, state }: OldRecord): boolean {
  return state.status === "interrupted" && !state.pause && spec.kind !== "update" && !isPlaceholderRun(spec);
}

/** Whether the record has made way for a wait on its thread. A wake-up was to apply its input later. */
export function isHeld(record: OldRecord): boolean {
  return hasEndedAsPause(record) && !record.state.outcome?.checkpointId;
}

/** Whether the record is a wake-up that was to end its run without continuing the graph. It must have its input. */
export function isCancellation(record: OldRecord): boolean {
  if (linkKindOf(record) !== "wake" || record.spec.kind !== "resume") return false;
  return (decodeValue(record.spec.input) as { wake?: { cancel?: boolean } } | null)?.wake?.cancel === true;
}

/** Whether the record failed because its answer or Command was invalid or late. It then left the thread as it was. */
function isRejectedAnswer({ spec, state }: OldRecord): boolean {
  const { checkpointId, error } = state.outcome ?? {};
  return spec.kind === "resume" && isAnswerRejection(error) && (!checkpointId || checkpointId === state.base);
}

/**
 * Groups a thread's records into chains. State updates, rejected answers and wake-ups that lost a race belong to none. Records may be
 * missing, because retention has deleted them.
 */
export function groupIntoChains(records: readonly OldRecord[]): Chain[] {
  const chains = new Map<string, OldRecord[]>();
  for (const record of records.toSorted((a, b) => a.ticket - b.ticket)) {
    if (record.spec.kind === "update" || isRejectedAnswer(record)) continue;
    const { runId } = record.spec;
    const firstId = submittedRunId(record);
    const chain = (linkKindOf(record) && (chains.get(runId) ?? chains.get(firstId))) || [];
    const last = chain.at(-1);
    if (last && !continues(record, last)) continue;
    chain.push(record);
    for (const id of [firstId, runId, wakeRunId(runId), deriveRunId(runId, retrySuffix)]) chains.set(id, chain);
  }
  return [...new Set(chains.values())];
}

function continues(record: OldRecord, last: OldRecord): boolean {
  const { spec, state } = record;
  if (last.state.status === "succeeded") return false;
  if (linkKindOf(record) !== "wake") return isTerminal(state.status) || !isAnswerAfterCancellation(record, last);
  // The wake-up of a dead letter only called the cleanup handler.
  if (!isTerminal(last.state.status) || last.state.status === "dead") return false;
  // A failover has lost the pause that it was meant to end.
  const isForLast = (spec.chain?.after ?? last.spec.runId) === last.spec.runId;
  if (state.outcome?.error?.details?.reason === "overtaken" && !isForLast) return false;
  if (canRetry(state.status) && spec.kind === "input" && !isHeld(last)) return false;
  // The cancellation of a pause still has to clean up if it has also withdrawn the answer.
  if (state.status === "queued" && state.cancelRequested && last.state.status === "cancelled") return true;
  // A wake-up that an answer overtook found its waits gone, and ended as cancelled.
  const isOvertaken = baseRunId(spec.runId) !== baseRunId(wakeRunId(last.spec.runId)) && isResumedByCaller(last);
  return !isOvertaken || (state.status !== "cancelled" && state.status !== "queued");
}

/** Whether the run was cancelled while this answer was being admitted. Its worker would have rejected it. */
function isAnswerAfterCancellation({ spec: { chain, displaces } }: OldRecord, last: OldRecord): boolean {
  if (!chain?.questions || displaces || chain.after === last.spec.runId) return false;
  return last.state.status === "cancelled" && last.state.cancelRequested && !isResumedByCaller(last);
}

/** Returns the record that says how far the chain has got. Any later one is a resume that is queued behind it. */
export function currentRecordOf(chain: Chain): OldRecord {
  return chain.find(({ state }) => !isTerminal(state.status)) ?? chain.at(-1)!;
}
