/**
 * Detects whether plain data or a LangChain message has changed, at a fraction of the cost of serializing it. Identity is
 * not enough, because nodes and reducers modify messages in place.
 */
import { isObject } from "../../../../src/run/request/field-validators.ts";

/** A value's prototypes, sizes, keys and primitives in traversal order. Strings are shared with the value. */
export type Fingerprint = readonly unknown[];

/** Also ends the traversal of a cyclic value. */
const maxDepth = 16;

export function isLangChainMessage(value: unknown): value is Readonly<Record<string, unknown>> {
  return isObject(value) && Array.isArray(value.lc_namespace) && value.lc_namespace[1] === "messages";
}

/** Returns undefined if the value contains an object that may have hidden state, such as a `Map` or a `Date`. */
export function fingerprintOf(value: unknown): Fingerprint | undefined {
  const parts: unknown[] = [];
  return collect(value, parts, 0) ? parts : undefined;
}

export function isSameFingerprint(a: Fingerprint, b: Fingerprint): boolean {
  return a.length === b.length && a.every((part, index) => part === b[index]);
}

function collect(value: unknown, parts: unknown[], depth: number): boolean {
  if (typeof value !== "object" || value === null) {
    parts.push(value);
    return typeof value !== "function";
  }
  if (depth > maxDepth) return false;
  const prototype = Object.getPrototypeOf(value);
  if (Array.isArray(value)) {
    parts.push(prototype, value.length);
    for (const item of value) if (!collect(item, parts, depth + 1)) return false;
    return true;
  }
  if (prototype !== Object.prototype && !isLangChainMessage(value)) return false;
  const keys = Object.keys(value);
  parts.push(prototype, keys.length);
  for (const key of keys) {
    parts.push(key);
    if (!collect((value as Record<string, unknown>)[key], parts, depth + 1)) return false;
  }
  return true;
}
