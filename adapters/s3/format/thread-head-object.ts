/**
 * Defines and encodes a thread's head object: its claim, run queue, messages and newest history. The field names are part of the
 * stored format.
 */

import { noHead } from "../../../src/run/store/thread-claim-types.ts";
import type { ThreadHead } from "../../../src/storage/checkpoint/saver.ts";
import {
  decodeEntry,
  decodeRef,
  encodeEntry,
  encodeRef,
  type HeadRun,
  type LogEntry,
  type TreeRef,
} from "./log-entries.ts";
import { decodeMailbox, encodeMailbox, type Mailbox, type MailboxJson } from "./mailbox.ts";
import { corruptObjectError, pack, unpack } from "./object-format.ts";

export interface ThreadHeadObject {
  readonly threadId: string;
  /** The thread's generation, incremented on each deletion. Objects from earlier generations are ignored. */
  readonly life: number;
  readonly epoch: number;
  /** The nonce of the current claim, or "" if the thread is unclaimed. */
  readonly nonce: string;
  readonly head: ThreadHead;
  /** The number of the commit that wrote `head.checkpointId`. */
  readonly rootSeq: number;
  readonly activeRun: string | null;
  /** The unfinished runs, in queue order. The first may be paused, if its pause holds the thread. */
  readonly runs: readonly HeadRun[];
  readonly nextTicket: number;
  readonly touchedMs: number;
  readonly deleted: boolean;
  /** The run most recently deleted or rolled back, whose run object may not be a tombstone yet. */
  readonly deletedRun?: DeletedRun;
  /** Counts the due markers that have been used or revoked (see due-markers.ts). Absent before the first, and kept by a deletion. */
  readonly dueEpoch?: number;
  /** Absent before the first message. */
  readonly mailbox?: Mailbox | undefined;
  /** True if task writes may precede their checkpoint in the log, so readers must also search older pages. */
  readonly loose: boolean;
  readonly nextPos: number;
  /** The log entries not yet moved to a page, oldest first. */
  readonly tail: readonly LogEntry[];
  /**
   * References by tree level, with pages at level 0. Each level is ordered oldest first and is older than the level
   * below.
   */
  readonly tree: readonly (readonly TreeRef[])[];
  /** Random IDs of the latest writes, newest first. They reveal whether a write with a lost response was applied. */
  readonly stamps: readonly string[];
}

export interface DeletedRun {
  readonly runId: string;
  readonly token: string;
  /** The log position that the deletion consumed. */
  readonly pos: number;
}

export const maxStamps = 16;

export function newThread(threadId: string): ThreadHeadObject {
  return {
    threadId,
    life: 1,
    epoch: 0,
    nonce: "",
    head: noHead,
    rootSeq: 0,
    activeRun: null,
    runs: [],
    nextTicket: 1,
    touchedMs: 0,
    deleted: false,
    loose: false,
    nextPos: 1,
    tail: [],
    tree: [],
    stamps: [],
  };
}

export function packThread({ tail, tree, mailbox, ...rest }: ThreadHeadObject): Uint8Array {
  const blobs: Uint8Array[] = [];
  const json = {
    ...rest,
    tail: tail.map((entry) => encodeEntry(entry, blobs)),
    tree: tree.map((refs) => refs.map(encodeRef)),
    mailbox: mailbox && encodeMailbox(mailbox, blobs),
  };
  return pack("head", json, blobs);
}

/** Decodes a head. Throws `DataLoss` if it belongs to a different thread. */
export function unpackThread(body: Uint8Array, key: string, threadId?: string): ThreadHeadObject {
  const { json, blobs } = unpack("head", body, key);
  const { tail, tree, mailbox, ...rest } = json as Omit<ThreadHeadObject, "tail" | "tree" | "mailbox"> & {
    mailbox?: MailboxJson;
    tail: readonly unknown[];
    tree: readonly (readonly unknown[])[];
  };
  if (threadId !== undefined && rest.threadId !== threadId)
    throw corruptObjectError(key, "wrong-thread", "belongs to a different thread");
  return {
    ...rest,
    tail: tail.map((entry) => decodeEntry(entry, blobs)),
    tree: tree.map((refs) => refs.map(decodeRef)),
    ...(mailbox && { mailbox: decodeMailbox(mailbox, blobs) }),
  };
}
