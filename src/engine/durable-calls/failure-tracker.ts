/** Tracks the errors, failure counts and caught failures of a superstep's tasks, as pending writes. */

import { AgentmaticError, type ErrorValue, errorValue, fromErrorValue } from "../../errors.ts";
import { decodeValue, encodeValue } from "../../storage/checkpoint/codec/state-codec.ts";
import type { TaskWrites } from "../../storage/checkpoint/saver.ts";
import type { NamedCallFields, PrecedingFailure } from "./call-signature.ts";
import { restoreError, type StoredError, storeError } from "./stored-error.ts";

/** A task's stored error. If `attempts` is 0, the error is only informational and the node runs again. */
export interface StoredFailure {
  readonly error: ErrorValue;
  readonly attempts: number;
}

type WriteLocation = Omit<TaskWrites, "kind" | "data">;

export function buildFailureWrite(location: WriteLocation, failure: StoredFailure, node: string): TaskWrites {
  return { ...location, kind: "error", data: encodeValue(failure, node) };
}

/** Returns the task ID under which a task's error handler runs. */
export function errorHandlerTaskId(taskId: string): string {
  return `${taskId}~error`;
}

/**
 * Returns the stored failure of a node that exhausted its retries. After a crash, its error handler runs instead of the
 * node.
 */
export function findFinalFailure(pendingWrites: readonly TaskWrites[], taskId: string): StoredFailure | undefined {
  const write = pendingWrites.find((candidate) => candidate.kind === "error" && candidate.taskId === taskId);
  const failure = write && (decodeValue(write.data) as StoredFailure);
  return failure && failure.attempts > 0 ? failure : undefined;
}

/** Appended to a task or call ID to key the write that holds its failure count. */
const countSuffix = "~tries";

/** Appended to a call ID to key the write that holds its caught failure. */
export const caughtSuffix = "~caught";

/** The failure of a durable call or subgraph. */
export interface CallFailure extends NamedCallFields {
  readonly name: string;
  readonly after?: PrecedingFailure | undefined;
  /** Tells this failure from those of the same call in other attempts. Absent before release 0.4. */
  readonly occurrence?: string;
  readonly thrown: unknown;
}

/**
 * Tracks failures within the tasks of a superstep. It counts the failed attempts of tasks that run subgraphs, so that
 * completed subgraphs restart in a retry, and it holds caught errors for replay.
 */
export class FailureTracker {
  readonly pendingWrites: readonly TaskWrites[];
  /** Failure counts by task ID, for tasks that have run a subgraph. */
  readonly #counts: Map<string, number> = new Map();
  /** Caught failures, either as thrown or still encoded. A retracted failure is `undefined`. */
  #caught: Map<string, CallFailure | Uint8Array | undefined> | undefined;

  /** `pendingWrites` are those that earlier attempts or runs stored on the superstep's checkpoint. */
  constructor(pendingWrites: readonly TaskWrites[]) {
    this.pendingWrites = pendingWrites;
  }

  /** Returns how often a task has failed, and starts tracking it. Call this before the task runs a subgraph. */
  failureCount(taskId: string): number {
    const count = this.#counts.get(taskId) ?? this.#storedCount(taskId);
    this.#counts.set(taskId, count);
    return count;
  }

  /**
   * Counts a failed attempt and returns the write that persists the count. Returns no write if the task ran no
   * subgraph.
   */
  countFailure({ taskId, ...location }: WriteLocation, increment = 1): readonly TaskWrites[] {
    const before = this.#counts.get(taskId);
    if (before === undefined) return [];
    this.#counts.set(taskId, before + increment);
    return [
      { ...location, taskId: taskId + countSuffix, kind: "error", data: encodeValue(before + increment, "tries") },
    ];
  }

  /** Counts a failure for both a task and its error handler. An unchanged count is stored too, since an error alone means 1. */
  countTaskFailure(location: WriteLocation, increment = 1): readonly TaskWrites[] {
    return [location.taskId, errorHandlerTaskId(location.taskId)].flatMap((taskId) =>
      this.countFailure({ ...location, taskId }, increment),
    );
  }

  findCaught(taskId: string): CallFailure | undefined {
    if (!this.#caught && this.pendingWrites.length === 0) return undefined;
    const found = this.#allCaught().get(taskId + caughtSuffix);
    return found instanceof Uint8Array ? decodeFailure(found) : found;
  }

  listCaught(): CallFailure[] {
    if (!this.#caught && this.pendingWrites.length === 0) return [];
    return [...this.#allCaught().keys()].flatMap((key) => this.findCaught(key.slice(0, -caughtSuffix.length)) ?? []);
  }

  /** Returns the caught failures of a task's own calls, by slot. */
  listCaughtInside(taskId: string): [slot: string, failure: CallFailure][] {
    const ids = [...this.#allCaught().keys()].filter((key) => key.startsWith(`${taskId}/`));
    return ids.flatMap((key) => {
      const slot = key.slice(taskId.length + 1, -caughtSuffix.length);
      const failure = !slot.includes("/") && this.findCaught(`${taskId}/${slot}`);
      return failure ? [[slot, failure] as const] : [];
    });
  }

  /** Records a caught failure, or retracts it if `failure` is undefined. Returns the write that persists the change. */
  recordCaught(location: WriteLocation, failure: CallFailure | undefined): TaskWrites {
    const taskId = location.taskId + caughtSuffix;
    this.#allCaught().set(taskId, failure);
    return { ...location, taskId, kind: "error", data: failure ? encodeFailure(failure) : encodeValue(undefined) };
  }

  #allCaught(): Map<string, CallFailure | Uint8Array | undefined> {
    this.#caught ??= new Map(
      this.pendingWrites
        .filter(({ taskId }) => taskId.endsWith(caughtSuffix))
        .map(({ taskId, data }) => [taskId, data]),
    );
    return this.#caught;
  }

  #storedCount(taskId: string): number {
    const errors = this.pendingWrites.filter(({ kind }) => kind === "error");
    const countWrite = errors.find((write) => write.taskId === taskId + countSuffix);
    if (countWrite) return decodeValue(countWrite.data) as number;
    // The first storage format recorded the error but no count.
    return errors.some((write) => write.taskId === taskId) ? 1 : 0;
  }
}

/** Never throws. An error is also stored in the simpler form that releases before 0.4 read. */
function encodeFailure({ thrown, ...call }: CallFailure): Uint8Array {
  try {
    if (!(thrown instanceof Error)) return encodeValue({ ...call, thrown });
    const error = storeError(thrown);
    if (AgentmaticError.is(thrown)) return encodeValue({ ...call, error, own: errorValue(thrown) });
    const { name, message, fields } = error;
    return encodeValue({ ...call, error, thrown: Object.assign(new Error(message), { name }, fields) });
  } catch {
    return encodeValue({
      ...call,
      thrown: new Error(`Task "${call.name}" failed with an error that could not be serialized`),
    });
  }
}

/** Returns undefined for a failure that has been retracted. */
export function decodeFailure(data: Uint8Array): CallFailure | undefined {
  const stored = decodeValue(data) as
    | (CallFailure & { readonly own?: ErrorValue; readonly error?: StoredError })
    | undefined;
  if (stored?.error) return { ...stored, thrown: restoreError(stored.error) };
  return stored?.own ? { ...stored, thrown: fromErrorValue(stored.own) } : stored;
}
