/** The stored form of a thread's unconsumed signals. */

import type { Owner } from "../../run/owner.ts";

/** The owner is the sender, by whom erasure finds a signal to a thread that never started. */
export interface StoredSignal extends Owner {
  readonly id: string;
  readonly name: string;
  readonly payload: unknown;
  readonly sentAtMs: number;
  /** The run that it is for, if it was sent through a handle. Any run of the thread may take other signals. Absent before release 0.7. */
  readonly runId?: string;
  /** Set between the two steps of its removal. */
  readonly isDelivered?: true;
  /** Its position among the signals that have gone to the overflow. */
  readonly sequence?: number;
}

export interface Inbox {
  readonly format: 1;
  /** The front, from which waits take their signals. Oldest first. */
  readonly signals: readonly StoredSignal[];
  /** The later signals, if the front was full: those in pages, and then the newest. Absent before release 0.8. */
  readonly overflow?: { readonly pages: readonly PageEntry[]; readonly tail: readonly StoredSignal[] };
  /** How many signals have ever gone to the overflow. */
  readonly overflowCount?: number;
  /** Hashes of the latest idempotency keys. They outlive their signals, because a sender may retry late. A restored key is only a receipt. */
  readonly keys: readonly string[];
  readonly lastSentAtMs: number;
  /** Hashes of the latest waits that have consumed a signal. Absent before release 0.4. */
  readonly consumers?: readonly string[];
  /** How many signals have left with a receipt. If the thread counts more, the inbox is out of date. Absent before release 0.4. */
  readonly consumedCount?: number;
}

/** Describes the signals of a page that have not moved to the front. */
interface PageEntry {
  readonly id: string;
  /** Hashes of their names. */
  readonly names: readonly string[];
  readonly count: number;
  readonly bytes: number;
  /** The `sequence` of each of the page's other signals. */
  readonly moved: readonly number[];
}
