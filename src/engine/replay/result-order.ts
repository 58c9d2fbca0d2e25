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

export function withoutOutcome(key: string): string {
  return key.endsWith(failedSuffix) ? key.slice(0, -failedSuffix.length) : key;
}

/** Marks the point at which plain I/O led to a call. It is followed by the number of calls up to that one. */
const callPrefix = "call";

/** Precedes the first failure that had rivals. */
const failedBranchMark = "failed-branch";

/** Precedes the key of a call whose failure a call without arguments may depend on. Only the order identifies such a call. */
const neededPrefix = "needed-";

/** Follows a failure that led straight to a call. */
const handledMark = "handled";

/** Cancels the entries from the index that follows it. */
const retractionPrefix = "retract";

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

export interface NextResult {
  readonly key: string;
  /** Whether the result's turn is already stored. */
  readonly isStored: boolean;
}

export class ResultOrder {
  /**
   * Whether a call has failed while others were running. In a retry it may succeed, so that its branch competes with the others
   * again. Their order is therefore stored even if only one is left.
   */
  hasFailedBranch: boolean;
  /** Whether this execution has reached the first such failure. */
  isPastFailedBranch = false;
  /** How many such failures this execution has passed over. */
  retriedCount = 0;
  /** Whether the function has failed. Its other branches continue, but the failures that they catch are not stored. */
  hasFailed = false;
  readonly #attempt: TaskAttempt;
  /** The unstored failures that no closure has followed yet. */
  readonly #possiblyCaught: Set<string> = new Set();
  readonly #stored: StoredList<string>;
  /** The results that were missing at their turn, as after plain I/O. They are already in the stored order. */
  readonly #skipped: Set<string> = new Set();
  /** The results that were delivered after the stored ones. */
  #unstored: string[] = [];
  /** The last entry of each result. An execution that gave a result a new turn has passed over its earlier ones. */
  readonly #lastEntries: ReadonlyMap<string, number>;
  /** The retried calls whose failures led to closures. Their branches continue first, so that no other takes those calls. */
  readonly #handled: Set<string> = new Set();
  readonly #retracted: Set<number> = new Set();
  #cursor = 0;
  /** How many entries a call or an earlier execution may have relied on. */
  #usedCount: number;

  constructor(attempt: TaskAttempt) {
    this.#attempt = attempt;
    this.#stored = StoredList.open(attempt, "order");
    const { items } = this.#stored;
    this.#usedCount = items.length;
    for (const [end, key] of items.entries())
      if (key.startsWith(retractionPrefix))
        for (let index = Number(key.slice(retractionPrefix.length)); index <= end; index++) this.#retracted.add(index);
    this.#lastEntries = new Map(items.flatMap((key, index) => (this.#retracted.has(index) ? [] : [[key, index]])));
    this.hasFailedBranch = this.#lastEntries.has(failedBranchMark);
  }

  /** Whether an earlier execution has continued past this result. */
  includes(key: string): boolean {
    return this.#lastEntries.has(key);
  }

  get hasHandledRetry(): boolean {
    return this.#handled.size > 0;
  }

  get isReplaying(): boolean {
    while (this.#retracted.has(this.#cursor)) this.#cursor++;
    return this.#cursor < this.#stored.items.length;
  }

  /** Whether a release before 0.3, which stored no order, has finished the task's next durable call. */
  get isMissing(): boolean {
    const { options, taskId, positions } = this.#attempt;
    const next = this.#stored.items.length === 0 ? options.calls.stored(`${taskId}/${positions.task}`) : undefined;
    // A call with a `CodePath` is newer, and may come from a `catch` block that this retry has left out.
    return next !== undefined && next.after?.[2] === undefined;
  }

  /** Returns the result to deliver now, if there is one. */
  takeNext(results: PendingResults): NextResult | undefined {
    const first = results.first();
    if (first === undefined) return undefined;
    // Another task made this call before (`shared-calls.ts`), so it has no turn, and the stored results may all follow it.
    if (first.startsWith("task:shared-") && this.isReplaying && !this.includes(first))
      return { key: first, isStored: true };
    // Without plain I/O, a skipped result has moved for good, as that of a `finally` block does. Its new turn has to be stored.
    if (!isChildKey(first) && this.#skipped.delete(first) && this.#attempt.timing.hasPlainIo)
      return { key: first, isStored: true };
    while (this.isReplaying) {
      const key = this.#stored.items[this.#cursor]!;
      // A failure before the mark had no rivals, and its retry has given out positions accordingly.
      this.isPastFailedBranch ||= key === failedBranchMark;
      const isFailedBranch = this.isPastFailedBranch && key.endsWith(failedSuffix);
      // Several calls may await one child.
      if (!isChildKey(key) && this.#lastEntries.get(key)! > this.#cursor) {
        if (isFailedBranch) this.retriedCount++;
        this.#cursor++;
        continue;
      }
      if (!results.has(key) && (results.expects(key) || (this.#isBehindPlainIo(key) && results.waitForPlainIo())))
        return undefined;
      if (isFailedBranch && this.#mayFailAgain(key, results) && results.waitForRetry()) return undefined;
      this.#cursor += isChildKey(key) && key !== childKey ? 2 : 1;
      if (results.has(key)) return { key, isStored: true };
      if (isFailedBranch) this.retriedCount++;
      this.#skipped.add(key);
      if (this.#stored.items[this.#cursor] === handledMark && this.#isNeeded(key))
        this.#handled.add(withoutOutcome(key));
    }
    const key = [...this.#handled].find(results.has) ?? first;
    this.#handled.delete(key);
    if (!this.hasFailedBranch && key.endsWith(failedSuffix) && (this.hasFailed || results.hasRivals())) {
      this.hasFailedBranch = this.isPastFailedBranch = true;
      this.#unstored.push(failedBranchMark);
    }
    if (key.endsWith(failedSuffix)) this.#possiblyCaught.add(key);
    this.#unstored.push(key, ...(isChildKey(key) ? [childKey] : []));
    return { key, isStored: false };
  }

  /** Notes a call, which may depend on the order so far. Returns whether that has added entries. */
  onCall(isClosure: boolean): boolean {
    const { length } = this.#unstored;
    const last = this.#unstored.at(-1);
    // The call stores the failures so far, unless the function has failed.
    if (!this.hasFailed) this.#possiblyCaught.clear();
    if (this.hasFailedBranch && last?.endsWith(failedSuffix)) {
      this.#unstored.push(handledMark);
      if (isClosure) this.#possiblyCaught.add(last);
    }
    if (isClosure) {
      for (const key of this.#possiblyCaught) this.#unstored.push(neededPrefix + withoutOutcome(key));
      this.#possiblyCaught.clear();
    }
    this.#usedCount = Math.max(this.#usedCount, this.#cursor + this.#unstored.length);
    return this.#unstored.length > length;
  }

  /** Notes the function's failure. Retracts the entries that no call has followed, so that a race can have another winner in a retry. */
  onFailed(): Promise<void> | undefined {
    const { items } = this.#stored;
    this.hasFailed = true;
    this.#possiblyCaught.delete(this.#unstored.at(-1)!);
    if (items.length <= this.#usedCount) return undefined;
    this.#unstored = [...items.slice(this.#usedCount, this.#cursor), ...this.#unstored];
    const storing = this.#stored.append([retractionPrefix + this.#usedCount]);
    this.#cursor = this.#usedCount = items.length;
    return storing;
  }

  /** Notes a call that follows plain I/O. */
  onDelayedCall(): void {
    if (!this.isReplaying) this.#unstored.push(callPrefix + this.#attempt.timing.callCount);
  }

  /** Whether a failed call is running again, and later calls may depend on its failure. They keep their positions if it recurs. */
  #mayFailAgain(key: string, results: PendingResults): boolean {
    const mayBeCaught = this.#stored.items[this.#cursor + 1] === handledMark || this.#isNeeded(key);
    return mayBeCaught && results.expects(withoutOutcome(key));
  }

  #isNeeded(failure: string): boolean {
    return this.#lastEntries.has(neededPrefix + withoutOutcome(failure));
  }

  #isBehindPlainIo(key: string): boolean {
    const { options, taskId, positions, timing } = this.#attempt;
    if (key.startsWith(callPrefix)) return timing.callCount < Number(key.slice(callPrefix.length));
    // Release 0.3 stored only the result of such a call.
    const next = key === `task${positions.task}` ? options.calls.stored(`${taskId}/${positions.task}`) : undefined;
    return next?.turn === undefined && (next?.timing === "delayed" || next?.timing === "concurrent");
  }

  /**
   * Stores the order so far. The task may act on it only afterwards.
   *
   * @param following The results to deliver next, which then need no writes of their own.
   */
  async store(following: readonly string[] = []): Promise<void> {
    const { isAbandoned, options } = this.#attempt;
    if (this.#unstored.length === 0 || isAbandoned || options.scope.cancellation.stopped) return;
    const keys = this.#unstored;
    this.#unstored = [];
    this.#cursor += keys.length;
    await this.#stored.append([...keys, ...following]);
  }
}
