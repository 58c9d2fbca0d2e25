/** Validates decoded checkpoint data, which may be corrupt or come from an edited import file. */
import { isObject } from "../../../run/request/field-validators.ts";

const sources: readonly unknown[] = ["input", "loop", "fork", "update"];

/** Whether the value has the structure of a `CheckpointBody`. */
export function isCheckpointBody(value: unknown): boolean {
  if (!isObject(value)) return false;
  const { source, taken, next, sends, joins, output, preserved, held, deferred, caller, call, atMs, updates } = value;
  return (
    sources.includes(source) &&
    typeof taken === "number" &&
    isNames(next) &&
    Array.isArray(sends) &&
    sends.every((send) => isObject(send) && typeof send.node === "string") &&
    isObject(joins) &&
    Object.values(joins).every(isNames) &&
    (output === undefined || isNames(output)) &&
    (preserved === undefined || isNames(preserved)) &&
    (value.unset === undefined || isNames(value.unset)) &&
    (value.migrated === undefined || (Array.isArray(value.migrated) && value.migrated.every(isMigrated))) &&
    (held === undefined || (Array.isArray(held) && held.every(Array.isArray))) &&
    (deferred === undefined || isNames(deferred)) &&
    (caller === undefined || typeof caller === "string") &&
    (call === undefined || isCall(call)) &&
    (value.callInput === undefined || Array.isArray(value.callInput)) &&
    (value.receipts === undefined || isReceipts(value.receipts)) &&
    (value.bodyStart === undefined || isBodyStart(value.bodyStart)) &&
    (atMs === undefined || typeof atMs === "number") &&
    (updates === null || (Array.isArray(updates) && updates.every(isUpdate)))
  );
}

/** An entry of `CheckpointBody.migrated`. */
function isMigrated(value: unknown): boolean {
  if (!Array.isArray(value)) return false;
  const [version, channels] = value as unknown[];
  return typeof version === "string" && isNames(channels);
}

function isBodyStart(value: unknown): boolean {
  return isObject(value) && typeof value.seed === "string" && typeof value.atMs === "number";
}

function isReceipts(value: unknown): boolean {
  if (!isObject(value)) return false;
  const { consumed, childCalls = [] } = value;
  if (consumed !== undefined && !(isObject(consumed) && typeof consumed.count === "number" && isNames(consumed.latest)))
    return false;
  return Array.isArray(childCalls) && childCalls.every(Array.isArray);
}

/** A `StoredCall`, whose last element is optional. */
function isCall(value: unknown): boolean {
  if (!Array.isArray(value) || value.length < 4 || value.length > 5) return false;
  const [graph, failureCount, inputStep, originalInputStep, failureCountAtStart = 0] = value as unknown[];
  return (
    typeof graph === "string" &&
    [inputStep, originalInputStep].every(Number.isSafeInteger) &&
    [failureCount, failureCountAtStart].every(isFailureCount)
  );
}

function isFailureCount(value: unknown): boolean {
  return Number.isSafeInteger(value) || (typeof value === "string" && /^\d+(\.\d+)+$/.test(value));
}

/** A `StoredUpdate`: one task's writes, with references to the values that the checkpoint already has. */
function isUpdate(value: unknown): boolean {
  if (!Array.isArray(value)) return false;
  const [node, lastValueChannels, reducerUpdates, orderedWrites, itemRanges] = value as unknown[];
  return (
    typeof node === "string" &&
    isNames(lastValueChannels) &&
    isObject(reducerUpdates) &&
    (orderedWrites === undefined ||
      orderedWrites === null ||
      (Array.isArray(orderedWrites) && orderedWrites.every(isWrite))) &&
    (itemRanges === undefined || (isObject(itemRanges) && Object.values(itemRanges).every(isItemRange)))
  );
}

/** A `[channel, value]` pair. */
function isWrite(value: unknown): boolean {
  const [channel] = Array.isArray(value) ? (value as unknown[]) : [];
  return typeof channel === "string";
}

/** `[start, end]` in a channel's list, or `[start]` for a single item. */
function isItemRange(value: unknown): boolean {
  return Array.isArray(value) && value.length > 0 && value.every(Number.isSafeInteger);
}

function isNames(value: unknown): value is readonly string[] {
  return Array.isArray(value) && value.every((name) => typeof name === "string");
}
