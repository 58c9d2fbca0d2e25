/** What is stored with a durable call, so that a replay can recognize it. */
import { hasBufferTag } from "../../storage/checkpoint/codec/json-type-tags.ts";
import { stringifyTagged } from "../../storage/checkpoint/codec/state-codec.ts";
import type { CallHistory, SleepMark } from "../../storage/checkpoint/decode-stored-interrupts.ts";
import type { TaskReport } from "../../storage/checkpoint/stored-task-reports.ts";
import { hash } from "../../util/string-hash.ts";
import type { ArrayMembers } from "./results/array-members.ts";

/** A `delayed` call followed plain I/O, an `overlapping` one began while another was running, and a `concurrent` one did both. */
export type CallTiming = "delayed" | "overlapping" | "concurrent";

/** What named replay stores with the outcome of a call. */
export interface NamedCallFields extends Pick<CallHistory, "argumentHash"> {
  /** The outcome's place in the order in which the function gets its outcomes. */
  readonly seq?: number;
  /** For a call without an `id`, how many calls of its name had been made with one. */
  readonly idsBefore?: number;
  /** Set for a sleep without an `id`, from release 0.6 on. */
  readonly sleep?: SleepMark | undefined;
  /** Set for a failure that another call has followed. No retry runs such a call again. */
  readonly isFinal?: boolean | undefined;
  /** For a failure inside a tool call, the model usage of the agents that the failed call ran. */
  readonly usage?: unknown;
}

export interface CallSignature extends CallHistory, NamedCallFields {
  /** A hash of the sequence, name and arguments, numbered among equal calls. Absent without serializable arguments. */
  readonly key?: string;
  /** The ID of a caught failure. If a retry does not repeat that failure, `key` no longer applies. */
  readonly keyNeedsFailure?: string;
  /** A hash of the name, arguments, `id` and function. Set only in a node with nested tasks (`skipped-tasks.ts`). */
  readonly fingerprint?: string;
  /** A hash of the names of the tasks up to this position. Set only with `fingerprint`, and before any plain I/O. */
  readonly trail?: string;
  /** Set if a task made the call through the `ctx` of its node or of an enclosing task. */
  readonly usesOuterContext?: true;
  readonly timing?: CallTiming;
  /** The `CallTimingTracker.turn` in which the call was made. Absent before release 0.4. */
  readonly turn?: string;
  /** Set if the call followed plain I/O in one of several branches that awaited children. */
  readonly isAmongChildren?: true;
  /** Set if this record only says that the call has started. */
  readonly isUnfinished?: true;
}

/** The code that made a call after a failure. */
export interface CodePath {
  /** Where traces do not show who awaits a call, this is set if its statement first came after the failed one, unlike a queued job's. */
  isAfterFailedStatement?: true;
  /** See `CallFailure.occurrence`. */
  readonly occurrence: string;
  /**
   * Set if that failure led to the call.
   * - `failed`: the failed branch awaits the call, as a `catch` block does.
   * - `callback`: the same, but a `then` or `catch` callback hides the callers.
   * - `unknown`: it may be a limiter's next call, which a retry can rightly reach through other code.
   */
  branch?: "failed" | "callback" | "unknown";
  /** Set if the function was awaiting the code that made the call, and had done no concurrent I/O. */
  readonly isAwaited?: true;
  /** Set if another branch had already failed the function. */
  readonly isLeftBehind?: true;
  /** A hash of the source of the task's function. */
  readonly source: string;
  /** See `identifyFunction`. */
  readonly functionId?: string;
  /** See `branchOf`. */
  readonly members: string;
  /** See `encodeStatements`. */
  readonly statements: string;
}

/** Identifies a call made after a failure: the ID of the last failed call, a hash of this call's arguments, and (from 0.4) its code. */
export type PrecedingFailure = readonly [failed: string, args: string, path?: CodePath];

export interface StoredCall extends CallSignature {
  readonly name: string;
  readonly result: unknown;
  readonly arrayMembers?: ArrayMembers;
  readonly after?: PrecedingFailure;
  /** Set by workers for a task, from release 0.5 on. */
  readonly report?: TaskReport;
}

/** A task of an earlier attempt that has finished, has failed or is still running. */
export interface EarlierCall extends Pick<CallSignature, "turn"> {
  readonly name: string;
  readonly after?: PrecedingFailure | undefined;
}

export interface StartedCall {
  readonly id: string;
  readonly name: string;
  readonly signature: CallSignature;
}

/** The signatures of a sequence's stored calls. */
export interface StoredSignatures {
  readonly indexByKey: Map<string, number>;
  readonly timingByIndex: Map<number, CallTiming>;
  /** Also has the timings of this execution's calls. */
  readonly timings: Set<CallTiming>;
}

export function emptySignatures(): StoredSignatures {
  return { indexByKey: new Map(), timingByIndex: new Map(), timings: new Set() };
}

/** Appended to a call's ID to key the signature that is stored before the call starts. */
export const startedSuffix = "~started";

/** Captures the position at the end of a call's ID. */
export const callIdPattern: RegExp = /\/(\d+)(?:\+*|~started)$/;

/** Hashes call arguments. All unserializable arguments hash to the empty string. */
export function hashArguments(args: readonly unknown[]): string {
  try {
    const json = stringifyTagged(args, "args");
    // Stored calls must keep their hashes, and releases before 0.6 could not serialize a Buffer.
    return hasBufferTag(json) ? "" : hash(json);
  } catch {
    return "";
  }
}

/** See `CallSignature.fingerprint`. */
export function fingerprintOf(call: {
  name: string;
  id: string | undefined;
  args: readonly unknown[];
  run?: unknown;
}): string {
  return hash(`${call.name}/${call.id ?? hashArguments(call.args)}/${call.run}`);
}
