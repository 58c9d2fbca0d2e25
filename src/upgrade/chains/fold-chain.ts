/** Computes the one record that stands for a chain: the first one's identity, with the progress of the current one. */

import { canRetry } from "../../run/classify-run-end.ts";
import { failureMessageOf } from "../../run/errors/error-group.ts";
import { addNote, handOff, initialState } from "../../run/lifecycle/state-transitions.ts";
import { isReplacedRun, placesOf } from "../../run/run-places.ts";
import {
  anyone,
  currentGraph,
  endTimeOf,
  type FormerRecord,
  isTerminal,
  noteOf,
  type Reopening,
  type RunNote,
  type RunSpec,
  type RunState,
} from "../../run/run-record.ts";
import type { ThreadHead } from "../../run/store/thread-claim-types.ts";
import { type ResumeOptions, resumeOptionNames, withOptions } from "../../storage/waits/messages/stored-messages.ts";
import {
  type Chain,
  currentRecordOf,
  isCancellation,
  isHeld,
  isResumedByCaller,
  linkKindOf,
  type OldRecord,
} from "./chain-links.ts";

export interface FoldContext {
  readonly head: ThreadHead | undefined;
  /** Whether the cleanup handler has begun at the thread's current checkpoint. */
  readonly isCleaningUp: boolean;
  readonly nowMs: number;
}

/** The key of the message that carries the input of a resume's record. */
export function messageKeyOf({ ticket }: OldRecord): string {
  return `record-${ticket}`;
}

/** Whether the record is a resume or a retry whose input has yet to be applied, or may have to be applied again. */
export function needsMessage(record: OldRecord, head: ThreadHead | undefined): boolean {
  const { spec, state } = record;
  if (isTerminal(state.status) || head?.runId === spec.runId) return false;
  const isRetry = linkKindOf(record) === "retry" && spec.kind === "resume" && spec.fromCheckpointId === undefined;
  return isRetry || isResumedByCaller(record);
}

export function optionsOf({ spec }: OldRecord): ResumeOptions {
  const names = resumeOptionNames.filter((name) => spec[name] !== undefined);
  return Object.fromEntries(names.map((name) => [name, spec[name]])) as ResumeOptions;
}

export function answerOf({ spec }: OldRecord): RunNote["answer"] {
  if (!spec.chain?.answer) return undefined;
  const { runId, ...answer } = spec.chain.answer;
  return runId === undefined ? answer : { ...answer, resumeId: runId };
}

/** Returns the number of the attempt with which each record begins, if the attempts of the whole chain are counted. */
export function firstAttemptsOf(chain: Chain): number[] {
  let next = 1;
  return chain.map((record) => {
    const first = next;
    if (!isHeld(record)) next += record.state.attempt;
    return first;
  });
}

export function foldSpec(chain: Chain): RunSpec {
  const { chain: _link, holdable: _holdable, ...first } = chain[0]!.spec;
  const current = currentRecordOf(chain);
  const { cleanup, namedReplay, app, preview, residency, reportsEnd, webhook } = current.spec;
  // A wake-up had the options of the record before it.
  const source = chain.findLast((record) => record.ticket <= current.ticket && linkKindOf(record) !== "wake");
  const fields = Object.entries({ cleanup, namedReplay, app, preview, residency, reportsEnd, webhook });
  const defined = fields.filter(([, value]) => value !== undefined);
  return { ...withOptions(first, optionsOf(source ?? current)), ...Object.fromEntries(defined) };
}

/** A paused run's state still lacks its `pause`. */
export function foldState(chain: Chain, context: FoldContext): RunState {
  const current = currentRecordOf(chain);
  const index = chain.indexOf(current);
  const begun = chain.slice(0, index).filter((record) => !isHeld(record));
  if (chain.length === 1 && !isTerminal(current.state.status) && !linkKindOf(current)) return current.state;
  const state = continuedState(current, context);
  const attempts = firstAttemptsOf(chain);
  const attempt = attempts[index]!;
  // The engine would apply the input again, because the checkpoint does not name the run's own ID.
  const hasApplied = index > 0 && !isTerminal(state.status) && context.head?.runId === current.spec.runId;
  const history = state.history
    .filter((entry) => entry.attempt > 0)
    .map((entry) => ({ ...entry, attempt: entry.attempt + attempt - 1 }));
  const folded: RunState = {
    ...state,
    ...progressOf(begun, current, state),
    attempt: state.attempt + attempt - 1,
    history: [...chain[0]!.state.history.filter((entry) => entry.attempt === 0), ...history],
    ...((begun.length > 0 || hasApplied) && { woken: { attempt, atMs: current.spec.createdAtMs } }),
  };
  const isWithdrawn =
    current === chain.at(-1) && isResumedByCaller(current) && (state.status === "cancelled" || state.cancelRequested);
  const note = {
    ...foldNote(chain.slice(0, index + 1), attempts, context),
    ...(isWithdrawn && { withdrawnAttempt: attempt }),
  };
  const noted = Object.keys(note).length > 0 ? addNote({ state: folded }, note, context.nowMs) : folded;
  return { ...noted, revision: chain[0]!.state.revision + 1 };
}

/** Returns the record's state as that of a run which no process executes. */
function continuedState(record: OldRecord, { nowMs }: FoldContext): RunState {
  const { state } = record;
  const coordinator = state.coordinator === null ? null : anyone;
  if (isHeld(record)) return { ...initialState(coordinator), cancelRequested: state.cancelRequested };
  if (isTerminal(state.status)) return state;
  const queued = state.status === "running" ? handOff(record, anyone, "drained", nowMs) : state;
  return { ...queued, coordinator, cancelRequested: state.cancelRequested || isCancellation(record) };
}

function progressOf(begun: Chain, current: OldRecord, state: RunState): Partial<RunState> {
  // The cancellation of held input has claimed the thread, but the run has never started.
  if (begun.length === 0) return isCancellation(current) ? { base: undefined, claimSeq: null } : {};
  const claimed = begun.filter((record) => record.state.base !== undefined);
  const checkpointId = begun.findLast((record) => record.state.outcome?.checkpointId)?.state.outcome?.checkpointId;
  const { outcome } = state;
  return {
    base: claimed.length > 0 ? claimed[0]!.state.base : state.base,
    claimSeq: state.claimSeq ?? claimed.at(-1)?.state.claimSeq ?? null,
    // A cancelled pause has no checkpoint of its own.
    ...(outcome && !outcome.checkpointId && checkpointId && isCancellation(current)
      ? { outcome: { ...outcome, checkpointId } }
      : {}),
  };
}

/** `records` end with the current one. */
function foldNote(
  records: Chain,
  attempts: readonly number[],
  context: FoldContext,
): RunNote & { nextVersion?: string } {
  const [first, current] = [records[0]!, records.at(-1)!];
  if (records.length === 1 && !linkKindOf(first)) return {};
  const formerRecords = records.slice(1).map((record, index): FormerRecord => {
    const [answer, retried] = [isResumedByCaller(record) && answerOf(record), endOf(records[index]!)];
    const { runId, createdAtMs: atMs } = record.spec;
    const error = retried && records[index]!.state.outcome?.error;
    const ending = retried && { retried, ...(error && { failure: failureMessageOf(error) }) };
    return { runId, ticket: record.ticket, atMs, ...(answer && { answer }), ...ending };
  });
  const resumedAt = records.findLastIndex((record, index) => index > 0 && linkKindOf(record) !== "wake");
  const places = placesOf(records.findLast((record) => placesOf(record).length > 0) ?? first);
  const { version } = currentGraph(current);
  const [answer, reopened] = [answerOf(current), findReopening(records, attempts, context)];
  return {
    formerRecords: [...(noteOf(first.state).formerRecords ?? []), ...formerRecords],
    ...(resumedAt > 0 && { resumed: { id: records[resumedAt]!.spec.runId, attempt: attempts[resumedAt]! } }),
    ...(answer && { answer }),
    ...(reopened && { reopened }),
    ...(places.length > 0 && { places }),
    ...(isReplacedRun(current) && { isReplaced: true }),
    ...(version !== first.spec.graph.version && { nextVersion: version }),
  };
}

/** A cleanup that has begun is identified by its record, and would not be recognized in a reopened run. */
function findReopening(records: Chain, attempts: readonly number[], context: FoldContext): RunNote["reopened"] {
  const current = records.at(-1)!;
  if (context.isCleaningUp && !isTerminal(current.state.status) && current.state.claimSeq !== null) return undefined;
  const indexes = records.flatMap((record, index) => (endOf(record) && records[index + 1] ? index + 1 : []));
  const index = indexes.at(-1);
  if (index === undefined) return undefined;
  const record = records[index]!;
  return {
    attempt: attempts[index]!,
    atMs: record.spec.createdAtMs,
    seq: record.state.claimSeq ?? record.headSeq,
    count: indexes.length,
    ended: endOf(records[index - 1]!)!,
    ...(needsMessage(record, context.head) && { messageKey: messageKeyOf(record) }),
  };
}

function endOf(record: OldRecord): Reopening["ended"] | undefined {
  const { status } = record.state;
  return canRetry(status) ? { status, atMs: endTimeOf(record) } : undefined;
}
