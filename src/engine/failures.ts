/** What is stored of tasks that failed. */
import { decodeValue, encodeValue } from "../checkpoint/codec.ts";
import type { TaskWrites } from "../checkpoint/saver.ts";
import { AgentmaticError, type ErrorValue, errorValue, fromErrorValue } from "../errors.ts";

/** `attempts`: 0 where it is there to be seen only, and the node runs again. */
export interface StoredFailure {
  readonly error: ErrorValue;
  readonly attempts: number;
}

type Where = Omit<TaskWrites, "kind" | "data">;

export function failureWrite(where: Where, failure: StoredFailure, node: string): TaskWrites {
  return { ...where, kind: "error", data: encodeValue(failure, node) };
}

/** As which a task's error handler runs. */
export function handlerOf(taskId: string): string {
  return `${taskId}~error`;
}

/** The failure after which a node's error handler goes on, and not the node. */
export function finalFailure(beside: readonly TaskWrites[], taskId: string): StoredFailure | undefined {
  const write = beside.find((one) => one.kind === "error" && one.taskId === taskId);
  const failure = write && (decodeValue(write.data) as StoredFailure);
  return failure && failure.attempts > 0 ? failure : undefined;
}

/** Behind the id of a task or a durable call: its count is stored beside what the failure left. */
const mark = "~tries";

/** The same for a failure that was caught. */
const caughtMark = "~caught";

/** Of a call that followed a caught failure: the id of what had failed last, and a hash of its own arguments. */
export type After = readonly [failed: string, args: string];

/** Of a durable call, or of a graph that was called. */
export interface CallFailure {
  readonly name: string;
  readonly after?: After | undefined;
  readonly thrown: unknown;
}

/**
 * What has failed inside the tasks of a superstep. How often, for those that run graphs: what had finished in a try that failed
 * runs anew in the next one. And by what, where that was caught.
 */
export class Tries {
  readonly #beside: readonly TaskWrites[];
  /** Of all that have run a graph. */
  readonly #counts: Map<string, number> = new Map();
  /** As they were thrown, or as they are stored; undefined for one that was taken back. */
  #caught: Map<string, CallFailure | Uint8Array | undefined> | undefined;

  /** `beside`: what earlier attempts or runs stored beside the superstep's checkpoint. */
  constructor(beside: readonly TaskWrites[]) {
    this.#beside = beside;
  }

  /** Tries of a task that have failed. Whoever asks is about to run a graph in it. */
  of(taskId: string): number {
    const known = this.#counts.get(taskId) ?? this.#stored(taskId);
    this.#counts.set(taskId, known);
    return known;
  }

  /** Counts a try that has failed: the write that tells later processes. None where it ran no graph. */
  failed({ taskId, ...where }: Where): readonly TaskWrites[] {
    const before = this.#counts.get(taskId);
    if (before === undefined) return [];
    this.#counts.set(taskId, before + 1);
    return [{ ...where, taskId: taskId + mark, kind: "error", data: encodeValue(before + 1, "tries") }];
  }

  /** The same of a whole task, with its error handler. */
  failedTask(place: Where): readonly TaskWrites[] {
    return [place.taskId, handlerOf(place.taskId)].flatMap((taskId) => this.failed({ ...place, taskId }));
  }

  caught(taskId: string): CallFailure | undefined {
    if (!this.#caught && this.#beside.length === 0) return undefined;
    const found = this.#allCaught().get(taskId + caughtMark);
    return found instanceof Uint8Array ? decodeFailure(found) : found;
  }

  /** Undefined takes it back. The write that tells later processes. */
  keepCaught(where: Where, failure: CallFailure | undefined): TaskWrites {
    const taskId = where.taskId + caughtMark;
    this.#allCaught().set(taskId, failure);
    return { ...where, taskId, kind: "error", data: failure ? encodeFailure(failure) : encodeValue(undefined) };
  }

  #allCaught(): Map<string, CallFailure | Uint8Array | undefined> {
    this.#caught ??= new Map(
      this.#beside.filter(({ taskId }) => taskId.endsWith(caughtMark)).map(({ taskId, data }) => [taskId, data]),
    );
    return this.#caught;
  }

  #stored(taskId: string): number {
    const errors = this.#beside.filter(({ kind }) => kind === "error");
    const own = errors.find((write) => write.taskId === taskId + mark);
    if (own) return decodeValue(own.data) as number;
    // The first format had the failure alone.
    return errors.some((write) => write.taskId === taskId) ? 1 : 0;
  }
}

/** Never throws. Of an error only the plain fields are kept: in the others clients have sockets, and requests with their keys. */
function encodeFailure({ thrown, ...call }: CallFailure): Uint8Array {
  try {
    if (AgentmaticError.is(thrown)) return encodeValue({ ...call, own: errorValue(thrown) });
    if (!(thrown instanceof Error)) return encodeValue({ ...call, thrown });
    const plain = Object.entries(thrown).filter(([, value]) => Object(value) !== value);
    const error = Object.assign(new Error(thrown.message), { name: thrown.name }, Object.fromEntries(plain));
    return encodeValue({ ...call, thrown: error });
  } catch {
    return encodeValue({ ...call, thrown: new Error(`what "${call.name}" threw could not be stored`) });
  }
}

function decodeFailure(data: Uint8Array): CallFailure | undefined {
  const stored = decodeValue(data) as (CallFailure & { readonly own?: ErrorValue }) | undefined;
  return stored?.own ? { ...stored, thrown: fromErrorValue(stored.own) } : stored;
}
