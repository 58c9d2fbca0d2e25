/** A database that LangGraph.js's own checkpointers wrote, to be read thread by thread. */
import { AgentmaticError } from "../../src/errors.ts";
import type { Typed } from "./parts.ts";

export interface SourceWrite {
  readonly taskId: string;
  readonly path: string;
  readonly index: number;
  readonly channel: string;
  readonly value: Typed;
}

export interface SourceCheckpoint {
  readonly ns: string;
  readonly checkpointId: string;
  readonly parentId: string | null;
  readonly v: number;
  readonly ts: string;
  readonly versions: Readonly<Record<string, number | string>>;
  readonly seen: Readonly<Record<string, Readonly<Record<string, number | string>>>>;
  /** Channels that have a value and no version: nobody has written them, and they have their default. */
  readonly unversioned?: readonly string[];
  readonly step: number;
  readonly metadata: Typed;
  readonly writes: readonly SourceWrite[];
  /** Of these channels those that have a value. */
  values(channels: readonly string[]): Promise<ReadonlyMap<string, Typed>>;
}

export interface Source {
  /** Ids of threads after this one, in the database's order; an empty page is the end. */
  threads(after: string | undefined): Promise<readonly string[]>;
  /** A thread's checkpoints of all namespaces, oldest first. */
  checkpoints(threadId: string): AsyncIterable<SourceCheckpoint>;
  close(): Promise<void>;
}

/** Rows that are read at once. */
export const pageRows = 100;
/** Keys that are read at once: some megabytes. */
export const pageKeys = 20_000;

export type CheckpointKey = readonly [checkpointId: string, ns: string];

/**
 * A thread's keys, `pageRows` at a time; `read` answers `pageKeys` of them, in order. LangGraph has no index in the order of time,
 * so that each such question is a walk along the whole thread: it is asked seldom, and rows are then read by their keys.
 */
export async function* keyPages(
  read: (after: CheckpointKey) => Promise<readonly CheckpointKey[]>,
): AsyncGenerator<readonly CheckpointKey[], void> {
  for (let after: CheckpointKey = ["", ""]; ; ) {
    const keys = await read(after);
    for (let at = 0; at < keys.length; at += pageRows) yield keys.slice(at, at + pageRows);
    if (keys.length < pageKeys) return;
    after = keys.at(-1)!;
  }
}

/** A checkpoint whose key was read is not there any more: what is left would be a part of a history. */
export function changed(threadId: string): AgentmaticError {
  return new AgentmaticError(
    "Conflict",
    `from: thread ${threadId} lost checkpoints while it was read; import it again`,
  );
}

/** Throws `Unsupported` for what LangGraph for Python wrote: JavaScript cannot read it. */
export function typed(type: string | null, data: Uint8Array, where: string): Typed {
  if (type === "msgpack" || type === "pickle") {
    const text = `${where} was written by LangGraph for Python (${type}), which LangGraph.js cannot read`;
    throw new AgentmaticError("Unsupported", text);
  }
  return [type ?? "json", data];
}

export function noTables(which: string): AgentmaticError {
  return new AgentmaticError("FailedPrecondition", `from: ${which} has no tables of LangGraph.js's checkpointer`);
}
