/** The interface for reading a LangGraph.js checkpointer database. */

import type { SerializedValue } from "../../../src/storage/checkpoint/langgraph/multi-value-envelope.ts";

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
