/** The interface for reading a LangGraph.js checkpointer database, and the helpers that its implementations share. */

import type { SerializedValue } from "../../../src/checkpoint/langgraph/multi-value-envelope.ts";
import { AgentmaticError } from "../../../src/errors.ts";

export interface SourceWrite {
  readonly taskId: string;
  readonly path: string;
  readonly index: number;
  readonly channel: string;
  readonly value: SerializedValue;
}

export interface SourceCheckpoint {
  readonly ns: string;
  readonly checkpointId: string;
  readonly parentId: string | null;
  readonly v: number;
  readonly ts: string;
  readonly versions: Readonly<Record<string, number | string>>;
  readonly seen: Readonly<Record<string, Readonly<Record<string, number | string>>>>;
  /** Channels that were never written, and so have their default value but no version. */
  readonly unversioned?: readonly string[];
  readonly step: number;
  readonly metadata: SerializedValue;
  readonly writes: readonly SourceWrite[];
  /** Loads the values of the given channels, omitting channels that have none. */
  values(channels: readonly string[]): Promise<ReadonlyMap<string, SerializedValue>>;
}

/** A LangGraph.js database to import from. Open one with `openSource`, and close it when done. */
export interface Source {
  /** Returns the next page of thread IDs in the database's order. An empty page marks the end. */
  threads(after: string | undefined): Promise<readonly string[]>;
  /** Yields a thread's checkpoints from all namespaces, oldest first. */
  checkpoints(threadId: string): AsyncIterable<SourceCheckpoint>;
  close(): Promise<void>;
}

export const rowsPerPage = 100;
/** A page of this many keys takes a few megabytes. */
export const keysPerPage = 20_000;

export type CheckpointKey = readonly [checkpointId: string, ns: string];

/**
 * Yields a thread's checkpoint keys in batches of `rowsPerPage`. `read` must return up to `keysPerPage` keys in order.
 * LangGraph's tables have no index in time order, so each `read` scans the whole thread; large key pages keep such
 * scans rare.
 */
export async function* keyPages(
  read: (after: CheckpointKey) => Promise<readonly CheckpointKey[]>,
): AsyncGenerator<readonly CheckpointKey[], void> {
  for (let after: CheckpointKey = ["", ""]; ; ) {
    const keys = await read(after);
    for (let at = 0; at < keys.length; at += rowsPerPage) yield keys.slice(at, at + rowsPerPage);
    if (keys.length < keysPerPage) return;
    after = keys.at(-1)!;
  }
}

/** Reports that a listed checkpoint has disappeared. Continuing would import an incomplete history. */
export function sourceChangedError(threadId: string): AgentmaticError {
  return new AgentmaticError(
    "Conflict",
    `from: checkpoints of thread ${threadId} were deleted during the import; import it again`,
  );
}

/** @throws `Unsupported` if the value was written by LangGraph for Python. */
export function toSerializedValue(type: string | null, data: Uint8Array, where: string): SerializedValue {
  if (type === "msgpack" || type === "pickle") {
    const text = `${where} was written by LangGraph for Python (${type}), which LangGraph.js cannot read`;
    throw new AgentmaticError("Unsupported", text);
  }
  return [type ?? "json", data];
}

export function missingTablesError(database: string): AgentmaticError {
  return new AgentmaticError(
    "FailedPrecondition",
    `from: ${database} has no LangGraph.js checkpoint tables. Check the database URL and schema.`,
  );
}
