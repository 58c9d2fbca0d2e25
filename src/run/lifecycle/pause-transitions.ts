/** The changes of a run's state around a pause, as pure functions (P36 to P38). A store applies each in one atomic step. */

import {
  currentGraph,
  endTimeOf,
  noteOf,
  type Reopening,
  type RunRecord,
  type RunSpec,
  type RunState,
  type StoredPause,
} from "../run-record.ts";
import type { Pause } from "../store/wait-store-interface.ts";
import { addNote } from "./state-transitions.ts";

/**
 * Returns what the record keeps of a pause. A message or a cancellation that has arrived during the attempt could not make the run due,
 * because it was not paused yet, so the pause is due at once.
 */
export function toStoredPause(
  { seen, holdsThread: _, ...pause }: Pause,
  state: RunState,
  messageCount: number,
): StoredPause {
  const hasMissedMessage = pause.topics.length > 0 && messageCount > seen;
  return hasMissedMessage || state.cancelRequested ? { ...pause, dueMs: 0 } : pause;
}

/** Returns the state after a message with this topic, or undefined if the message changes nothing. */
export function receiveMessage(state: RunState, topic: string): RunState | undefined {
  const { pause, revision } = state;
  if (!pause?.topics.includes(topic) || pause.dueMs === 0) return undefined;
  return { ...state, revision: revision + 1, pause: { ...pause, dueMs: 0 } };
}

/** Returns the state of a paused run that is due at once. */
export function dueState({ pause, ...state }: RunState): RunState {
  return { ...state, revision: state.revision + 1, pause: { ...pause!, dueMs: 0 } };
}

export interface ReopeningCause {
  /** The key of a message that has been sent, and says how to continue. */
  readonly messageKey?: string | undefined;
  readonly repair?: Reopening["repair"] | undefined;
  /** See `Reopening.isAutomatic`. */
  readonly isAutomatic?: boolean | undefined;
}

/** Returns the state of a `failed`, `cancelled` or `dead` run that continues. It is paused and due, and has no outcome. */
export function reopenedState(
  run: RunRecord,
  atMs: number,
  { messageKey, repair, isAutomatic }: ReopeningCause = {},
): RunState {
  const { spec, state, headSeq: seq } = run;
  const count = (noteOf(state).reopened?.count ?? 0) + 1;
  const ended = { status: state.status, atMs: endTimeOf(run) };
  const reopened = {
    attempt: state.attempt + 1,
    atMs,
    seq,
    count,
    ended,
    ...(messageKey !== undefined && { messageKey }),
    ...(repair && { repair }),
    ...(isAutomatic && { isAutomatic }),
  };
  // It has no `claimableAs`, because it must take its permits again before its claim.
  const pause = { dueMs: 0, topics: [], scope: scopeOf(spec) };
  return { ...addNote(run, { reopened }, atMs), status: "interrupted", cancelRequested: false, outcome: null, pause };
}

/** Returns `state`, in which the run's next attempt executes this version of its graph. */
export function withVersion({ spec }: Pick<RunRecord, "spec">, state: RunState, version: string | undefined): RunState {
  if (version === undefined || version === currentGraph({ spec, state }).version) return state;
  const { history } = state.history.length > 0 ? state : addNote({ state }, {}, spec.createdAtMs);
  return { ...state, history: history.with(-1, { ...history.at(-1)!, nextVersion: version }) };
}

/** Returns the `scope` of the run's pauses. */
export function scopeOf({ preview }: Pick<RunSpec, "preview">): string {
  return typeof preview === "string" ? preview : "";
}

/** Returns the `claimableAs` of a pause whose run executes this version of its graph. */
export function claimableName({ name, version }: RunSpec["graph"]): string {
  return `${version} ${name}`;
}

/** Returns the state of a paused run's next attempt, before its claim. */
export function wokenState({ pause: _, ...state }: RunState, coordinator: string | null, atMs: number): RunState {
  const attempt = state.attempt + 1;
  const revision = state.revision + 1;
  return {
    ...state,
    status: "queued",
    revision,
    attempt,
    poison: 0,
    coordinator,
    outcome: null,
    woken: { attempt, atMs },
  };
}

/** Whether the run is queued for the attempt that its wake-up began. */
export function isJustWoken({ status, attempt, woken }: RunState): boolean {
  return status === "queued" && woken?.attempt === attempt;
}

/** Whether a worker has claimed the run since its admission or its latest wake-up. */
export function hasStartedSinceWakeUp({ status, claimSeq, woken, history }: RunState): boolean {
  if (!woken || status !== "queued") return claimSeq !== null;
  return history.some(({ attempt, worker }) => attempt >= woken.attempt && worker !== "");
}

/** Whether a wake-up may claim the run for a worker that serves these names. */
export function isClaimable({ pause, cancelRequested }: RunState, names: readonly string[]): boolean {
  return !cancelRequested && pause?.claimableAs !== undefined && names.includes(pause.claimableAs);
}

/** Whether a run can still take a message. */
export function acceptsMessages({ status, pause }: RunState): boolean {
  return status === "queued" || status === "running" || pause !== undefined;
}
