/** The Raft log: stored entries, the unstable tail, and the commit and applied indexes. */
import { AgentmaticError } from "../../../errors.ts";
import type { Entry, LogStorage, Snapshot } from "../types.ts";
import { entryBytes } from "./entry-size.ts";
import { UnstableLog } from "./unstable-log.ts";

export class RaftLog {
  readonly #storage: LogStorage;
  readonly tail: UnstableLog;
  #commit: number;
  #applied: number;

  /**
   * `commit` and `applied` may be stale after a restart. They are raised so that snapshot index <= applied <= commit.
   */
  constructor(storage: LogStorage, commit: number, applied: number) {
    this.#storage = storage;
    this.tail = new UnstableLog(storage.lastIndex() + 1);
    this.#applied = Math.max(applied, storage.firstIndex() - 1);
    this.#commit = Math.max(commit, this.#applied);
    if (this.#commit > this.lastIndex) throw lostEntriesError(this.#commit, this.lastIndex);
  }

  get commit(): number {
    return this.#commit;
  }

  /** The commit index and its term, which are attached to vote messages. */
  get committed(): { readonly commit: number; readonly commitTerm: number } {
    return { commit: this.#commit, commitTerm: this.term(this.#commit) ?? 0 };
  }

  get applied(): number {
    return this.#applied;
  }

  get firstIndex(): number {
    const { snapshot } = this.tail;
    return snapshot ? snapshot.index + 1 : this.#storage.firstIndex();
  }

  get lastIndex(): number {
    return this.tail.lastIndex;
  }

  get lastTerm(): number {
    return this.term(this.lastIndex) ?? 0;
  }

  /** Returns undefined if the index is compacted or beyond the end of the log. */
  term(index: number): number | undefined {
    if (index < this.firstIndex - 1 || index > this.lastIndex) return undefined;
    return this.tail.term(index) ?? this.#storage.term(index);
  }

  matches(index: number, term: number): boolean {
    return this.term(index) === term;
  }

  /** Returns true if a log with this last entry is at least as up to date as the local one (paper §5.4.1). */
  isUpToDate(lastTerm: number, lastIndex: number): boolean {
    return lastTerm > this.lastTerm || (lastTerm === this.lastTerm && lastIndex >= this.lastIndex);
  }

  /** Appends the leader's own entries. A leader never overwrites its log (paper §5.3). */
  append(entries: readonly Entry[]): void {
    this.tail.replace(entries);
  }

  /**
   * Appends the leader's entries if the preceding entry matches, and returns the last matching index. Only a real
   * conflict truncates the log, because a delayed message may repeat a prefix of it (paper §5.3).
   */
  maybeAppend(prevIndex: number, prevTerm: number, entries: readonly Entry[], commit: number): number | undefined {
    if (!this.matches(prevIndex, prevTerm)) return undefined;
    const lastIndex = prevIndex + entries.length;
    const firstNewOffset = entries.findIndex((entry) => !this.matches(entry.index, entry.term));
    const first = entries[firstNewOffset];
    if (first) {
      if (first.index <= this.#commit) throw conflictError(first.index, this.#commit);
      this.tail.replace(firstNewOffset === 0 ? entries : entries.slice(firstNewOffset));
    }
    this.commitTo(Math.min(commit, lastIndex));
    return lastIndex;
  }

  commitTo(index: number): void {
    if (index <= this.#commit) return;
    if (index > this.lastIndex) throw lostEntriesError(index, this.lastIndex);
    this.#commit = index;
  }

  appliedTo(index: number): void {
    this.#applied = Math.max(this.#applied, index);
  }

  restore(snapshot: Snapshot): void {
    this.tail.restore(snapshot);
    this.#commit = snapshot.index;
  }

  /** Returns the latest snapshot, for a follower that needs compacted entries. */
  snapshot(): Snapshot | undefined {
    return this.tail.snapshot ?? this.#storage.snapshot();
  }

  /** Returns the entries in `[low, high)` that fit in `maxBytes`, and at least one if the range is not empty. */
  entries(low: number, high: number, maxBytes: number): readonly Entry[] {
    if (low >= high) return [];
    const { start } = this.tail;
    if (low >= start) return this.tail.entries(low, high, maxBytes);
    const stored = this.#storage.entries(low, Math.min(high, start), maxBytes);
    const rest = maxBytes - stored.reduce((bytes, entry) => bytes + entryBytes(entry), 0);
    // Entries that do not fit are left for the next call.
    if (high <= start || low + stored.length < start || rest <= 0) return stored;
    return [...stored, ...this.tail.entries(start, high, rest)];
  }

  /**
   * Returns the next committed entries to apply. Returns none while a snapshot is pending, because installing it and
   * applying entries would overwrite each other.
   */
  unapplied(maxBytes: number): readonly Entry[] {
    return this.hasUnapplied ? this.entries(this.#applied + 1, this.#commit + 1, maxBytes) : [];
  }

  get hasUnapplied(): boolean {
    return this.#applied < this.#commit && !this.tail.snapshot;
  }

  /**
   * Finds, by binary search, the last index up to `index` whose term is at most `term`. The logs cannot match beyond
   * it, so the leader can skip back without probing every index (paper §5.3).
   */
  findConflictByTerm(index: number, term: number): number {
    let low = this.firstIndex - 1;
    let high = Math.min(index, this.lastIndex);
    if (high <= low) return high;
    while (low < high) {
      const middle = Math.ceil((low + high) / 2);
      if ((this.term(middle) ?? 0) <= term) low = middle;
      else high = middle - 1;
    }
    return low;
  }
}

function lostEntriesError(index: number, lastIndex: number): AgentmaticError {
  const problem = `Entry ${index} is committed, but this member's Raft log ends at ${lastIndex}`;
  return new AgentmaticError(
    "DataLoss",
    `${problem}. A member that has lost data must be removed and rejoin as a new member.`,
  );
}

function conflictError(index: number, commit: number): AgentmaticError {
  return new AgentmaticError(
    "DataLoss",
    `The leader's entry ${index} conflicts with this member's committed Raft log (commit index ${commit}). Remove this member and add it again with empty storage.`,
  );
}
