/**
 * The calls that retries from a task have discarded. Each retry stores one pending write, which lists the calls' paths below the
 * workflow's task. Their old records stay, for people to read. See "Retry from a task" in docs/internals/replay.md.
 */

import type { RetryFrom } from "../../../run/api/retry-api.ts";
import { decodeValue, encodeValue } from "../codec/state-codec.ts";
import type { TaskWrites } from "../saver.ts";
import { hasMaskedSlot, maskSlot } from "./masked-slots.ts";

const discardSuffix = /~discard-[0-9a-f]{24}$/;
/** The end of a named call's task ID: the slots of the tasks that enclose it, and its own. */
const pathSuffix = /(\/id-[0-9a-f]{24}--?\d+)+$/;

/** Every function of a step asks for the same writes. */
const cache: WeakMap<readonly TaskWrites[], ReadonlySet<string>> = new WeakMap();

/** `retryHash` has 24 hexadecimal digits. Writes of kind `error` are looked up by task ID, so no other reader sees this one. */
export function buildDiscardWrite(
  checkpointId: string,
  rootId: string,
  retryHash: string,
  taskIds: readonly string[],
): TaskWrites {
  const data = encodeValue(taskIds.map((taskId) => taskId.slice(rootId.length)));
  return { ns: "", checkpointId, taskId: `${rootId}~discard-${retryHash}`, path: "", kind: "error", data };
}

export function isDiscardWrite({ kind, taskId }: TaskWrites): boolean {
  return kind === "error" && discardSuffix.test(taskId);
}

/** Returns the task IDs of the discarded calls. The calls inside them are discarded too. */
export function readDiscarded(writes: readonly TaskWrites[]): ReadonlySet<string> {
  let discarded = cache.get(writes);
  if (discarded) return discarded;
  discarded = new Set(
    writes.filter(isDiscardWrite).flatMap(({ taskId, data }) => {
      const rootId = taskId.replace(discardSuffix, "");
      return (decodeValue(data) as string[]).map((path) => rootId + path);
    }),
  );
  cache.set(writes, discarded);
  return discarded;
}

/** Whether the call is one of `taskIds`, or inside one. */
export function isWithinCalls(taskIds: ReadonlySet<string>, taskId: string): boolean {
  if (taskIds.size === 0) return false;
  for (let id = taskId; isNamedCallId(id); id = callerIdOf(id)) if (taskIds.has(id)) return true;
  return false;
}

/** Whether an interrupt's ID or a subgraph's namespace belongs to one of the discarded calls of its workflow's step. */
export function isWithinDiscarded(discarded: ReadonlySet<string>, id: string): boolean {
  const [anyId] = discarded;
  return anyId !== undefined && isWithinCalls(discarded, rootIdOf(anyId) + pathIn(id, hasMaskedSlot(anyId)));
}

export function isNamedCallId(taskId: string): boolean {
  return /\/id-[0-9a-f]{24}--?\d+$/.test(taskId);
}

/** Returns the task ID of the function that made a named call. */
export function callerIdOf(taskId: string): string {
  return taskId.slice(0, taskId.lastIndexOf("/"));
}

/** Returns the task ID of the node or workflow that a named call belongs to. */
export function rootIdOf(taskId: string): string {
  return taskId.replace(pathSuffix, "");
}

/** Returns the slots in an interrupt's ID or a subgraph's namespace, in the form that ends a task ID. A namespace has no masked slot. */
export function pathIn(id: string, isMasked: boolean = false): string {
  const slots = id.match(/(?<=[/.])id-[0-9a-f]{24}--?\d+/g) ?? [];
  return slots.map((slot, depth) => `/${isMasked && depth === 0 ? maskSlot(slot) : slot}`).join("");
}

/** Returns the number of a slot, or of a named call, among the calls of its name that have no `id`. */
export function callNumberOf(slot: string): number {
  return Number(slot.slice(slot.lastIndexOf("-") + 1));
}

/**
 * Returns a function that gives the `from` option which selects exactly one call.
 *
 * @param calls The calls of one step that are not discarded, by task ID.
 */
export function createCallSelector(
  calls: ReadonlyMap<string, { readonly name?: string | undefined; readonly id?: string | undefined }>,
): (taskId: string) => RetryFrom | undefined {
  const seriesOf = (taskId: string) => `${callerIdOf(taskId)}/${calls.get(taskId)?.name}`;
  const repeated = new Set([...calls.keys()].filter((taskId) => callNumberOf(taskId) > 0).map(seriesOf));
  const select = (taskId: string): RetryFrom | undefined => {
    const { name, id } = calls.get(taskId) ?? {};
    if (name === undefined || !isNamedCallId(taskId)) return undefined;
    const isNumbered = id === undefined && repeated.has(seriesOf(taskId));
    const within = select(callerIdOf(taskId));
    return {
      name,
      ...(id !== undefined && { id }),
      ...(isNumbered && { index: callNumberOf(taskId) }),
      ...(within && { within }),
    };
  };
  return select;
}
