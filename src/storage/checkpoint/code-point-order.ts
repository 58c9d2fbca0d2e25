/**
 * Compares strings by code point, matching SQLite and the Postgres "C" collation. JavaScript's `<` compares UTF-16
 * units, which puts U+1F600 before U+FFFD.
 */
import type { TaskWrites } from "./commit-types.ts";

export function compareCodePoints(a: string, b: string): number {
  const length = Math.min(a.length, b.length);
  for (let at = 0; at < length; at++) {
    const left = a.charCodeAt(at);
    const right = b.charCodeAt(at);
    if (left !== right) return rank(left) - rank(right);
  }
  return a.length - b.length;
}

/** Moves the surrogates (code points from U+10000) behind the rest of the UTF-16 units. */
function rank(unit: number): number {
  return unit >= 0xd800 && unit <= 0xdfff ? unit + 0x10000 : unit;
}

/** Orders pending writes by path, task and kind. */
export function compareWrites(a: TaskWrites, b: TaskWrites): number {
  return (
    compareCodePoints(a.path, b.path) || compareCodePoints(a.taskId, b.taskId) || compareCodePoints(a.kind, b.kind)
  );
}

/** Returns up to `limit` names after the cursor, in code-point order. */
export function pageOf(names: Iterable<string>, after: string | undefined, limit: number): string[] {
  const later = [...names].filter((name) => after === undefined || compareCodePoints(name, after) > 0);
  return later.sort(compareCodePoints).slice(0, limit);
}
