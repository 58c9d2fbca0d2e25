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
