/** The records of a thread export: a header, the commits from oldest to newest, and a footer. */

import type { Owner } from "../../../run/owner.ts";
import type { ResidencyRule } from "../../../run/run-record.ts";
import type { EncodedValues, StoredCommit } from "../../checkpoint/saver.ts";

/** The version number of the export format. */
export const transferFormat = 1;

export interface ExportHeader {
  readonly type: "thread";
  readonly threadId: string;
  /** The thread's current checkpoint, or null if no run wrote one. */
  readonly checkpointId: string | null;
  /** The thread's residency rule, which applies to every copy of its data (P28). */
  readonly residency?: ResidencyRule;
  /** The callers of the thread's runs. Runs are not exported, so erasure needs this list to find a caller's copies. */
  readonly callers?: readonly string[];
  /** The same with users and tenants. Absent if `callers` says it all. */
  readonly owners?: readonly Owner[];
  /** The stored bytes of the thread's `record`, which holds its metadata, and its `inbox`, which is a `SignalList`. */
  readonly documents?: EncodedValues;
}

export interface ExportCommit extends StoredCommit {
  readonly type: "commit";
}

export interface ExportFooter {
  readonly type: "end";
  /** The number of commit records, used to detect a truncated export. */
  readonly commits: number;
}

export type ExportRecord = ExportHeader | ExportCommit | ExportFooter;
