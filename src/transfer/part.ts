/** A thread on its way out of a store: a head line, its commits oldest first, and an end that says that all are there. */
import type { StoredCommit } from "../checkpoint/saver.ts";
import type { ResidencyRule } from "../run/record.ts";

/** The written form of an export; one line each. */
export const transferFormat = 1;

export interface ThreadStart {
  readonly type: "thread";
  readonly threadId: string;
  /** The checkpoint that the thread stands on; null where all of its runs ended before their first one. */
  readonly checkpointId: string | null;
  /** Of the run that made it: goes with its data wherever that goes (P28). */
  readonly residency?: ResidencyRule;
  /** Of its runs, which do not come along: who has his data erased must be found in a copy, too. */
  readonly callers?: readonly string[];
}

export interface ThreadCommit extends StoredCommit {
  readonly type: "commit";
}

export interface ThreadEnd {
  readonly type: "end";
  /** How many commits there were: an export that was cut off has no such line, or the wrong number. */
  readonly commits: number;
}

export type ThreadPart = ThreadStart | ThreadCommit | ThreadEnd;
