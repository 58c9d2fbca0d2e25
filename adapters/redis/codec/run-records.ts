/** Encodes run records as strings. Fields that scripts use are separate list items; the rest is opaque JSON. */

import type { RunRecord, RunSpec, RunState, RunStatus, StoredPause } from "../../../src/run/run-record.ts";
import { runSpecFromJson, runSpecToJson } from "../../../src/storage/checkpoint/codec/run-spec-json.ts";
import type { OldRecordReporter } from "../../host/old-record-reporter.ts";
import type { Reply } from "../connection/transport-interface.ts";
import { decodeBytes, encodeBytes } from "./bytes-as-text.ts";
import { checkText } from "./validate-values.ts";

/** Encodes the spec as a line of JSON followed by the input. */
export function encodeSpec(spec: RunSpec, stamp: OldRecordReporter["stamp"]): string {
  return `${JSON.stringify({ ...runSpecToJson(spec), ...stamp })}\n${encodeBytes(spec.input)}`;
}

/** The 1-based positions by which Lua scripts index the list that `encodeState` builds. */
export const stateField = {
  status: 1,
  revision: 2,
  attempt: 3,
  poison: 4,
  owner: 5,
  coordinator: 6,
  claimSeq: 7,
  base: 8,
  cancelRequested: 9,
  outcome: 10,
  history: 11,
  ticket: 12,
  forkCheckpoint: 13,
  token: 14,
  // The remaining fields are absent until a run has paused, and "" if they have no value.
  woken: 15,
  pause: 16,
  dueMs: 17,
  /** Identifies the call that last woke or replaced the run, so that a repeat of that call can report its success. */
  callId: 18,
} as const;

/**
 * Encodes a state as a JSON list of strings, because Lua's JSON library would round numbers and alter empty lists. It has the
 * fields of the pause only with `isWhole`.
 */
export function encodeState(state: RunState, fromCheckpointId?: string, isWhole = false): string {
  for (const field of ["owner", "coordinator", "base"] as const) checkText(field, state[field] ?? "");
  const woken = state.woken ? JSON.stringify(state.woken) : "";
  return JSON.stringify([
    state.status,
    String(state.revision),
    String(state.attempt),
    String(state.poison),
    state.owner,
    state.coordinator,
    state.claimSeq === null ? null : String(state.claimSeq),
    state.base === undefined ? "" : state.base === null ? "-" : `=${state.base}`,
    state.cancelRequested ? "1" : "0",
    state.outcome && JSON.stringify(state.outcome),
    JSON.stringify(state.history),
    "", // The ticket, set by the admission script.
    fromCheckpointId === undefined ? "" : `=${fromCheckpointId}`,
    "", // The index token, set by the admission script.
    ...(isWhole ? [woken, ...(state.pause ? encodePause(state.pause) : ["", ""])] : woken ? [woken] : []),
  ]);
}

/** Returns the `pause` and `dueMs` fields of a state. The due time is separate, because scripts change it. */
export function encodePause({ dueMs, topics, scope, claimableAs }: StoredPause): readonly [string, string] {
  for (const text of [scope, claimableAs ?? "", ...topics]) checkText("pause", text);
  return [JSON.stringify({ topics, scope, claimableAs }), dueMs === undefined ? "" : String(dueMs)];
}

/** Compares two states, ignoring the lease counter. */
export function sameState(a: RunState, b: RunState): boolean {
  return encodeState(a) === encodeState(b);
}

/** Decodes the result of the Lua function `record`. */
export function toRecord(reply: Reply, oldRecords?: OldRecordReporter): RunRecord {
  const [spec, state, lease, active, headSeq] = reply as readonly string[];
  const fields = JSON.parse(state!) as readonly (string | null)[];
  return {
    spec: toSpec(spec!, oldRecords),
    state: toState(fields, Number(lease)),
    ticket: Number(fields[stateField.ticket - 1]),
    active: active === "1",
    headSeq: Number(headSeq),
  };
}

/** Returns the token of the admission that created the record or of its latest wake-up, or "" for older records. */
export function tokenOf(reply: Reply): string {
  const state = (reply as readonly string[])[1]!;
  return (JSON.parse(state) as readonly string[])[stateField.token - 1] ?? "";
}

/** Whether the run was given to a line, and may therefore be missing from the index of live runs. */
export function mayBeUnlisted(reply: Reply): boolean {
  return (reply as readonly string[])[5] === "1";
}

/** Decodes a state without its record, and therefore without its lease counter. */
export function decodeState(stored: string): {
  readonly state: RunState;
  readonly ticket: string;
  readonly token: string;
} {
  const fields = JSON.parse(stored) as readonly (string | null)[];
  return {
    state: toState(fields, 0),
    ticket: fields[stateField.ticket - 1]!,
    token: fields[stateField.token - 1] ?? "",
  };
}

function toSpec(stored: string, oldRecords: OldRecordReporter | undefined): RunSpec {
  const end = stored.indexOf("\n");
  const { format, ...json } = JSON.parse(stored.slice(0, end)) as OldRecordReporter["stamp"];
  const spec = runSpecFromJson(json, decodeBytes(stored.slice(end + 1)));
  oldRecords?.check(spec, format);
  return spec;
}

function toState(fields: readonly (string | null)[], lease: number): RunState {
  const [status, revision, attempt, poison, owner, coordinator, claimSeq, base, cancel, outcome, history] = fields;
  const [woken, pause, dueMs] = fields.slice(stateField.woken - 1);
  return {
    status: status as RunStatus,
    revision: Number(revision),
    attempt: Number(attempt),
    poison: Number(poison),
    owner: owner ?? null,
    coordinator: coordinator ?? null,
    lease,
    claimSeq: claimSeq == null ? null : Number(claimSeq),
    base: base === "" ? undefined : base === "-" ? null : base!.slice(1),
    cancelRequested: cancel === "1",
    outcome: outcome == null ? null : (JSON.parse(outcome) as RunState["outcome"]),
    history: JSON.parse(history!) as RunState["history"],
    ...(woken && { woken: JSON.parse(woken) as NonNullable<RunState["woken"]> }),
    ...(pause && { pause: { ...(JSON.parse(pause) as StoredPause), ...(dueMs && { dueMs: Number(dueMs) }) } }),
  };
}
