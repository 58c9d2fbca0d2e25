/** Serializes saver results canonically, so that two savers can be compared by string equality. */

import { AgentmaticError } from "../../../src/errors.ts";
import type { Taken } from "../../../src/run/store/thread-claim-types.ts";
import type { StoredCheckpoint, StoredCommit } from "../../../src/storage/checkpoint/saver.ts";

/** Reduces an error to its code, because messages differ between stores. Rethrows unexpected errors. */
export async function canonicalResult(work: Promise<unknown>): Promise<string> {
  try {
    return canonical(await work);
  } catch (error) {
    if (AgentmaticError.is(error) && error.code !== "Internal") return `throws ${error.code}`;
    throw error;
  }
}

export function canonical(value: unknown): string {
  return JSON.stringify(toPlain(value)) ?? "undefined";
}

function toPlain(value: unknown): unknown {
  if (value instanceof Uint8Array) return `bytes ${Buffer.from(value).toString("latin1")}`;
  if (value instanceof Map) return toPlain([...value].sort(([a], [b]) => (a < b ? -1 : 1)));
  if (value instanceof Set) return toPlain([...value]);
  if (AgentmaticError.is(value)) return value.code;
  if (Array.isArray(value)) return value.map(toPlain);
  if (typeof value !== "object" || value === null) return value;
  const entries = Object.entries(withDefaults(value)).filter(([, part]) => part !== undefined);
  return Object.fromEntries(entries.sort(([a], [b]) => (a < b ? -1 : 1)).map(([key, part]) => [key, toPlain(part)]));
}

/** Normalizes a claim or a checkpoint so that an omitted field equals its default. */
function withDefaults(value: object): object {
  // A store may leave a thread's mail out of a claim, and these threads have never had any.
  if ("fence" in value && (value as Partial<Taken>).mail?.seen === 0) return { ...value, mail: undefined };
  if (!("checkpointId" in value && "body" in value)) return value;
  const { atMs = 0, deltas, changes, ...rest } = value as StoredCommit["checkpoint"] & StoredCheckpoint["checkpoint"];
  return { ...rest, atMs, deltas: omitIfEmpty(deltas), changes: omitIfEmpty(changes) };
}

function omitIfEmpty(part: object | undefined): object | undefined {
  return part && Object.keys(part).length > 0 ? part : undefined;
}
