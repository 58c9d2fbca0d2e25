/** What a store must offer beyond `Saver` to be copied as a whole. It bypasses the fence, so no other process may use the store. */

import type { RunRecord } from "../../run/run-record.ts";
import type { DocumentPut } from "../../run/store/document-store-interface.ts";
import type { ReadPage } from "../../util/each-page.ts";
import type { Saver, StoredCommit, TaskWrites, ThreadHead } from "../checkpoint/saver.ts";
import type { FormatAccess } from "../checkpoint/store-format.ts";

export interface ThreadState extends ThreadHead {
  readonly threadId: string;
  readonly epoch: number;
  readonly activeRun: string | null;
  /** How many unfinished runs are queued behind the active one. */
  readonly waiting: number;
  readonly tickets: number;
  readonly touchedMs: number;
  /** A deleted thread stays as a tombstone (P2). */
  readonly isDeleted: boolean;
}

/** Messages are listed and inserted by thread, `number` and key. */
export interface StoredMessage {
  readonly threadId: string;
  readonly key: string;
  /** Orders the thread's unconsumed messages, and its consumed ones. */
  readonly number: number;
  readonly isConsumed: boolean;
  /** For a consumed message, its reply if it has one. */
  readonly data: Uint8Array | null;
}

export interface StoreRows {
  readonly threads: ThreadState;
  readonly runs: RunRecord;
  readonly checkpoints: Omit<StoredCommit, "writes"> & { readonly threadId: string };
  readonly writes: TaskWrites & { readonly threadId: string };
  readonly messages: StoredMessage;
  readonly documents: Omit<DocumentPut, "expected">;
}

export type Table = keyof StoreRows;

/** A thread must be inserted before its other rows. */
export const tables: readonly Table[] = ["threads", "runs", "checkpoints", "writes", "messages", "documents"];

/** Small enough to fit in memory when each row holds a few megabytes. */
export const pageSize = 100;

export interface BulkAccess {
  /** Whether another process uses the store, even an idle one. Call it before any other method of the saver. */
  isInUse(): Promise<boolean>;
  /** Gives all later statements of the saver time for whole tables, whatever timeout its database role has. */
  raiseTimeout?(): void;
  /** Returns a value that changes if another process writes. */
  revision(): Promise<string>;
  /** A store of an earlier release has no `messages`. */
  count(table: Table): Promise<number>;
  /** `Saver` lists the other tables. */
  readonly list: { readonly [T in "threads" | "writes" | "messages" | "documents"]: ReadPage<StoreRows[T]> };
  readonly insert: { readonly [T in Exclude<Table, "documents">]: (rows: readonly StoreRows[T][]) => Promise<void> };
  /** Deletes everything but one document. */
  clear(keptKey: string): Promise<void>;
}

export interface CopyableSaver extends Saver {
  readonly bulk: BulkAccess;
  readonly formatAccess: FormatAccess;
}

/** A target has this unencrypted document from the start of a copy until its counts have been compared. */
export const copyMarkerKey = "feature/store-copy";
