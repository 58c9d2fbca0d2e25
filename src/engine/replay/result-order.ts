/**
 * The order in which a task received its results. Calls are identified by position, so concurrent branches that continued in
 * another order would receive each other's results. Every replay therefore follows the stored order.
 */
import type { TaskAttempt } from "../tasks/task-attempt.ts";
import { StoredList } from "./stored-list.ts";

/** Stands for the next result of a child. Release 0.3 reads only this entry, which follows the one that names the child. */
export const childKey = "child";

export function isChildKey(key: string): boolean {
  return key === childKey || key.startsWith(`${childKey}#`);
}

export const failedSuffix = "-failed";

/** Marks the point at which plain I/O led to a call. It is followed by the number of calls up to that one. */
const callPrefix = "call";

/** Precedes the first failure that had rivals. */
const failedBranchMark = "failed-branch";

export interface PendingResults {
  /** Whether the result is ready to be delivered. */
  has(key: string): boolean;
  /** Whether a call that has been made may still produce the result. */
  expects(key: string): boolean;
  /** Called if plain I/O has yet to lead to a stored call. Returns whether results should still wait for it. */
  waitForPlainIo(): boolean;
  /** Likewise, for a retried call. The wait has a limit, because that call may itself need a later result. */
  waitForRetry(): boolean;
  /** Whether more than one result is still to be delivered. */
  hasRivals(): boolean;
  /** The result to deliver if no stored order applies. */
  first(): string | undefined;
}

export class ResultOrder {
  /**
   * Whether a call has failed while others were running. In a retry it may succeed, so that its branch competes with the others
   * again. Their order is therefore stored even if only one is left.
   */
  hasFailedBranch: boolean;
  /** Whether this execution has passed over such a failure. */
  hasRetriedBranch = false;
  readonly #attempt: TaskAttempt;
  readonly #stored: StoredList<string>;
  /** The results that were missing at their turn, as after plain I/O. They are already in the stored order. */
  readonly #skipped: Set<string> = new Set();
  /** The results that were delivered after the stored ones. */
  #unstored: string[] = [];
  /** The last entry of each result. An execution that gave a result a new turn has passed over its earlier ones. */
  readonly #lastEntries: ReadonlyMap<string, number>;
  #cursor = 0;

  constructor(attempt: TaskAttempt) {
    this.#attempt = attempt;
    this.#stored = StoredList.open(attempt, "order");
    this.hasFailedBranch = this.#stored.items.includes(failedBranchMark);
    this.#lastEntries = new Map(this.#stored.items.map((key, index) => [key, index]));
  }

  get isReplaying(): boolean {
    return this.#cursor < this.#stored.items.length;
  }

  /** Whether a release before 0.3, which stored no order, has finished the task's next durable call. */
  get isMissing(): boolean {
    const { options, taskId, positions } = this.#attempt;
    return this.#stored.items.length === 0 && options.calls.stored(`${taskId}/${positions.task}`) !== undefined;
  }

  /** Returns the result to deliver now, if there is one, and whether its turn is already stored. */
  takeNext(results: PendingResults): { readonly key: string; readonly isStored: boolean } | undefined {
    const first = results.first();
    if (first === undefined) return undefined;
    // Without plain I/O, a skipped result has moved for good, as that of a `finally` block does. Its new turn has to be stored.
    if (!isChildKey(first) && this.#skipped.delete(first) && this.#attempt.timing.hasPlainIo)
      return { key: first, isStored: true };
    while (this.isReplaying) {
      const key = this.#stored.items[this.#cursor]!;
      // A failure before the mark had no rivals, and its retry has given out positions accordingly.
      const isFailedBranch =
        key.endsWith(failedSuffix) && (this.#lastEntries.get(failedBranchMark) ?? this.#cursor) < this.#cursor;
      // Several calls may await one child.
      if (!isChildKey(key) && this.#lastEntries.get(key)! > this.#cursor) {
        this.hasRetriedBranch ||= isFailedBranch;
        this.#cursor++;
        continue;
      }
      if (!results.has(key) && (results.expects(key) || (this.#isBehindPlainIo(key) && results.waitForPlainIo())))
        return undefined;
      if (isFailedBranch && this.#mayFailAgain(key, results) && results.waitForRetry()) return undefined;
      this.#cursor += isChildKey(key) && key !== childKey ? 2 : 1;
      if (results.has(key)) return { key, isStored: true };
      this.hasRetriedBranch ||= isFailedBranch;
      this.#skipped.add(key);
    }
    if (!this.hasFailedBranch && first.endsWith(failedSuffix) && results.hasRivals()) {
      this.hasFailedBranch = true;
      this.#unstored.push(failedBranchMark);
    }
    this.#unstored.push(first, ...(isChildKey(first) ? [childKey] : []));
    return { key: first, isStored: false };
  }

  /** Notes a call that follows plain I/O. */
  onDelayedCall(): void {
    if (!this.isReplaying) this.#unstored.push(callPrefix + this.#attempt.timing.callCount);
  }

  /** Whether a failure led to a stored task, such as a fallback, and the failed call is running again. */
  #mayFailAgain(key: string, results: PendingResults): boolean {
    const { options, taskId, positions } = this.#attempt;
    const call = key.slice(0, -failedSuffix.length);
    if (!results.expects(call)) return false;
    return options.calls.stored(`${taskId}/${positions.task}`)?.turn === call;
  }

  #isBehindPlainIo(key: string): boolean {
    const { options, taskId, positions, timing } = this.#attempt;
    if (key.startsWith(callPrefix)) return timing.callCount < Number(key.slice(callPrefix.length));
    // Release 0.3 stored only the result of such a call.
    const next = key === `task${positions.task}` ? options.calls.stored(`${taskId}/${positions.task}`) : undefined;
    return next?.turn === undefined && (next?.timing === "delayed" || next?.timing === "concurrent");
  }

  /** Stores the order so far. The task may act on it only afterwards. */
  async store(): Promise<void> {
    const { isAbandoned, options } = this.#attempt;
    if (this.#unstored.length === 0 || isAbandoned || options.scope.cancellation.stopped) return;
    const keys = this.#unstored;
    this.#unstored = [];
    this.#cursor += keys.length;
    await this.#stored.append(keys);
  }
}
