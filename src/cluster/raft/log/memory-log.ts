import { AgentmaticError } from "../../../errors.ts";
import { type ConfState, type Entry, type HardState, type LogStorage, none, type Snapshot } from "../types.ts";
import { limitSize } from "./entry-size.ts";

const noMembers: ConfState = { voters: [], outgoing: [], learners: [], learnersNext: [], autoLeave: false };

/** An in-memory `LogStorage`. A driver mirrors its durable log into it, and tests can use it alone. */
export class MemoryLog implements LogStorage {
  #hardState: HardState = { term: 0, vote: none, commit: 0 };
  #snapshot: Snapshot = { index: 0, term: 0, conf: noMembers, data: new Uint8Array() };
  /** The position before the first retained entry. It can be older than the snapshot. */
  #start: { readonly index: number; readonly term: number } = this.#snapshot;
  #entries: Entry[] = [];

  /**
   * Initial members pass the initial `conf` and the `data` of an empty state, which become snapshot 1. A member that
   * joins later passes nothing, and learns the initial membership from a snapshot that the leader sends.
   */
  constructor(conf?: ConfState, data: Uint8Array = new Uint8Array()) {
    if (conf) this.applySnapshot({ index: 1, term: 1, conf, data });
  }

  initialState(): { readonly hardState: HardState; readonly conf: ConfState } {
    return { hardState: this.#hardState, conf: this.#snapshot.conf };
  }

  setHardState(hardState: HardState): void {
    this.#hardState = hardState;
  }

  firstIndex(): number {
    return this.#start.index + 1;
  }

  lastIndex(): number {
    return this.#start.index + this.#entries.length;
  }

  term(index: number): number {
    if (index === this.#start.index) return this.#start.term;
    const entry = this.#entries[index - this.firstIndex()];
    if (!entry) throw missingEntryError(index, this.firstIndex(), this.lastIndex());
    return entry.term;
  }

  entries(low: number, high: number, maxBytes: number): readonly Entry[] {
    if (low < this.firstIndex() || high > this.lastIndex() + 1)
      throw missingEntryError(low, this.firstIndex(), this.lastIndex());
    return limitSize(this.#entries, low - this.firstIndex(), high - this.firstIndex(), maxBytes);
  }

  /**
   * Stores `Ready.entries`, replacing any entries from the first one's index onward.
   *
   * @throws `NotFound` if they would leave a gap or overwrite compacted entries.
   */
  append(entries: readonly Entry[]): void {
    const first = entries[0];
    if (!first) return;
    const retainedCount = first.index - this.firstIndex();
    if (retainedCount < 0 || retainedCount > this.#entries.length)
      throw missingEntryError(first.index, this.firstIndex(), this.lastIndex());
    this.#entries.length = retainedCount;
    for (const entry of entries) this.#entries.push(entry);
  }

  snapshot(): Snapshot | undefined {
    return this.#snapshot.index > 0 ? this.#snapshot : undefined;
  }

  /** Replaces the whole log with `Ready.snapshot`. */
  applySnapshot(snapshot: Snapshot): void {
    this.#snapshot = snapshot;
    this.#start = snapshot;
    this.#entries = [];
  }

  /**
   * Records a snapshot of the state applied up to `index`. `conf` is the last result of `applyConfChange` at that
   * index.
   */
  createSnapshot(index: number, conf: ConfState, data: Uint8Array): Snapshot {
    this.#snapshot = { index, term: this.term(index), conf, data };
    return this.#snapshot;
  }

  /**
   * Discards the entries up to `index`. Keeping some entries lets slightly lagging followers catch up without a
   * snapshot.
   *
   * @throws `FailedPrecondition` if no snapshot covers `index`.
   */
  compact(index: number): void {
    if (index <= this.#start.index) return;
    if (index > this.#snapshot.index) {
      throw new AgentmaticError(
        "FailedPrecondition",
        `Cannot compact the Raft log: no snapshot covers index ${index}. Call createSnapshot() first.`,
      );
    }
    const term = this.term(index);
    this.#entries.splice(0, index - this.#start.index);
    this.#start = { index, term };
  }
}

function missingEntryError(index: number, first: number, last: number): AgentmaticError {
  return new AgentmaticError("NotFound", `The Raft log has no entry ${index}; it holds entries ${first} to ${last}.`);
}
