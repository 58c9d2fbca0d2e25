/** Rebuilds the Raft log and hard state by replaying write-ahead log records in order. */
import { AgentmaticError } from "../../../errors.ts";
import { type Entry, type HardState, none, type Snapshot } from "../../raft/types.ts";
import type { LogPosition, LogWrite } from "./record-codec.ts";

export class LogReplay {
  hardState: HardState = { term: 0, vote: none, commit: 0 };
  /** The position before the first entry. A snapshot covers everything up to it. */
  #base: LogPosition = { index: 0, term: 0 };
  #entries: Entry[] = [];

  get entries(): readonly Entry[] {
    return this.#entries;
  }

  get last(): LogPosition {
    return this.#entries.at(-1) ?? this.#base;
  }

  /** Applies one write. Throws `DataLoss` if it would leave a gap in the log. */
  add({ base, hardState, entries }: LogWrite): void {
    if (base && !isSame(base, this.last)) this.#restart(base);
    if (hardState) this.hardState = hardState;
    const first = entries[0];
    if (!first) return;
    // These entries overwrote entries in a deleted segment. A snapshot must cover that segment, or it would still
    // exist.
    if (first.index <= this.#base.index) this.#restart({ index: first.index - 1, term: 0 });
    const retainedCount = first.index - this.#base.index - 1;
    if (retainedCount > this.#entries.length) throw missingEntriesError(this.last.index + 1, first.index);
    this.#entries.length = retainedCount;
    for (const entry of entries) this.#entries.push(entry);
  }

  /**
   * Drops the entries that the snapshot covers. Returns false if the log does not contain the snapshot's position,
   * which means that a crash interrupted its installation.
   */
  applySnapshot(snapshot: Snapshot): boolean {
    const offset = snapshot.index - this.#base.index;
    if (offset < 0) throw missingEntriesError(snapshot.index + 1, this.#base.index + 1);
    const known = offset === 0 ? this.#base : this.#entries[offset - 1];
    if (known?.term === snapshot.term) {
      this.#entries.splice(0, offset);
      this.#base = snapshot;
      return true;
    }
    this.#restart(snapshot);
    // The member had reached the snapshot's term but cannot have voted in it, because a vote would have persisted the
    // term.
    if (this.hardState.term < snapshot.term)
      this.hardState = { term: snapshot.term, vote: none, commit: snapshot.index };
    return false;
  }

  #restart({ index, term }: LogPosition): void {
    this.#base = { index, term };
    this.#entries = [];
  }
}

function isSame(a: LogPosition, b: LogPosition): boolean {
  return a.index === b.index && a.term === b.term;
}

function missingEntriesError(from: number, next: number): AgentmaticError {
  return new AgentmaticError("DataLoss", `The Raft log is missing entries ${from} to ${next - 1}`);
}
