/** Minimal assertions that keep the conformance cases independent of any test runner. */

import { AgentmaticError, type ErrorCode } from "../errors.ts";
import type { WriteResult } from "../storage/checkpoint/saver.ts";

const maxShownChars = 600;

export function check(condition: boolean, expectation: string): asserts condition {
  if (!condition) throw new Error(`expected ${expectation}`);
}

/** Asserts deep equality. An undefined property equals a missing one. */
export function equal(actual: unknown, expected: unknown, what: string): void {
  if (!deepEquals(actual, expected))
    throw new Error(`${what}: expected ${formatValue(expected)}, got ${formatValue(actual)}`);
}

/** Asserts that `work` rejects with one of the codes, and returns the error. */
export async function rejects(work: Promise<unknown>, ...codes: ErrorCode[]): Promise<AgentmaticError> {
  let result: unknown;
  try {
    result = await work;
  } catch (error) {
    if (AgentmaticError.is(error, ...codes)) return error;
    throw new Error(`expected ${codes.join(" or ")}, got ${describe(error)}`, { cause: error });
  }
  throw new Error(`expected ${codes.join(" or ")}, got the result ${formatValue(result)}`);
}

/** Asserts that a batch's single entry succeeded. */
export function assertOk(results: readonly WriteResult[]): void {
  assertOutcomes(results, "ok");
}

/** Asserts that a batch's single entry failed with one of the codes. */
export function assertFailed(results: readonly WriteResult[], ...codes: ErrorCode[]): void {
  const [first] = results;
  check(results.length === 1 && first !== undefined, `one result, got ${results.length}`);
  check(!first.ok, `${codes.join(" or ")}, but the entry succeeded`);
  check(AgentmaticError.is(first.error, ...codes), `${codes.join(" or ")}, got ${describe(first.error)}`);
}

/** Asserts the result of each batch entry: "ok" or an error code. */
export function assertOutcomes(results: readonly WriteResult[], ...expected: ("ok" | ErrorCode)[]): void {
  equal(
    results.map((result) => (result.ok ? "ok" : result.error.code)),
    expected,
    "outcome of each entry",
  );
}

/** Compares values by content. The order of object keys, map entries and set members is ignored. */
export function deepEquals(a: unknown, b: unknown): boolean {
  if (Object.is(a, b)) return true;
  if (typeof a !== "object" || typeof b !== "object" || a === null || b === null) return false;
  if (a instanceof Uint8Array || b instanceof Uint8Array) {
    return a instanceof Uint8Array && b instanceof Uint8Array && sameBytes(a, b);
  }
  if (typeTag(a) !== typeTag(b) || !sameBuiltInContent(a, b)) return false;
  const left = fields(a);
  const right = fields(b);
  return (
    left.size === right.size && [...left].every(([key, value]) => right.has(key) && deepEquals(value, right.get(key)))
  );
}

function typeTag(value: object): string {
  return Object.prototype.toString.call(value);
}

/** Compares the content that built-in types do not expose as enumerable properties. */
function sameBuiltInContent(a: object, b: object): boolean {
  if (Array.isArray(a) && Array.isArray(b)) return a.length === b.length;
  if (a instanceof Date && b instanceof Date) return Object.is(a.getTime(), b.getTime());
  if (a instanceof Map && b instanceof Map) return sameMembers(a, b);
  if (a instanceof Set && b instanceof Set) return sameMembers(a, b);
  if (a instanceof RegExp || a instanceof URL) return String(a) === String(b);
  if (a instanceof ArrayBuffer && b instanceof ArrayBuffer) return sameBytes(new Uint8Array(a), new Uint8Array(b));
  if (a instanceof Error && b instanceof Error) {
    return a.name === b.name && a.message === b.message && deepEquals(a.cause, b.cause);
  }
  return true;
}

function sameMembers(a: Iterable<unknown>, b: Iterable<unknown>): boolean {
  const unmatched = [...b];
  for (const member of a) {
    const index = unmatched.findIndex((candidate) => deepEquals(member, candidate));
    if (index < 0) return false;
    unmatched.splice(index, 1);
  }
  return unmatched.length === 0;
}

function fields(object: object): Map<string, unknown> {
  return new Map(Object.entries(object).filter(([, value]) => value !== undefined));
}

function sameBytes(a: Uint8Array, b: Uint8Array): boolean {
  return a.length === b.length && a.every((byte, index) => byte === b[index]);
}

function describe(error: unknown): string {
  return error instanceof Error
    ? `${AgentmaticError.is(error) ? error.code : error.name}: ${error.message}`
    : formatValue(error);
}

export function formatValue(value: unknown): string {
  const text = JSON.stringify(value, (_, part: unknown) => {
    if (part instanceof Uint8Array) return `bytes ${part.slice(0, 32)}`;
    if (part instanceof Map) return { Map: [...part] };
    if (part instanceof Set) return { Set: [...part] };
    if (part instanceof RegExp || part instanceof Error) return String(part);
    return typeof part === "bigint" ? `${part}n` : part;
  });
  return (text ?? String(value)).slice(0, maxShownChars);
}
