/** The part of the log that the driver has not persisted yet: an optional snapshot, followed by entries. */

import type { Entry, Snapshot } from "../types.ts";
import { limitSize } from "./entry-size.ts";

export class UnstableLog {
  #start: number;
  #entries: Entry[] = [];
  #snapshot: Snapshot | undefined;

  constructor(start: number) {
    this.#start = start;
  }

  /** The index of the first entry that is not persisted. */
  get start(): number {
    return this.#start;
  }

  get lastIndex(): number {
    return this.#start + this.#entries.length - 1;
  }

  get snapshot(): Snapshot | undefined {
    return this.#snapshot;
  }

  get isEmpty(): boolean {
    return this.#entries.length === 0;
  }

  term(index: number): number | undefined {
    if (index === this.#snapshot?.index) return this.#snapshot.term;
    return index < this.#start ? undefined : this.#entries[index - this.#start]?.term;
  }

  /** Returns entries in `[low, high)`. The whole range must be unpersisted. */
  entries(low: number, high: number, maxBytes: number): readonly Entry[] {
    return limitSize(this.#entries, low - this.#start, high - this.#start, maxBytes);
  }

  /** Returns a copy, so that later appends do not alter a `Ready` that the driver holds. */
  all(): readonly Entry[] {
    return this.#entries.slice();
  }

  /** Appends entries, discarding any existing ones from the first new index onward. */
  replace(entries: readonly Entry[]): void {
    const first = entries[0];
    if (!first) return;
    if (first.index <= this.#start) {
      this.#start = first.index;
      this.#entries = [...entries];
      return;
    }
    this.#entries.length = first.index - this.#start;
    for (const entry of entries) this.#entries.push(entry);
  }

  restore(snapshot: Snapshot): void {
    this.#snapshot = snapshot;
    this.#start = snapshot.index + 1;
    this.#entries = [];
  }

  /**
   * Drops the entries that the driver has persisted, up to the first that a new leader has since replaced. Persisted
   * entries must not be emitted again, because a torn rewrite could destroy acknowledged data.
   */
  markStored(entries: readonly Entry[]): void {
    const replaced = entries.findIndex(({ index, term }) => this.term(index) !== term);
    const last = (replaced < 0 ? entries : entries.slice(0, replaced)).at(-1);
    if (!last || last.index < this.#start) return;
    this.#entries.splice(0, last.index + 1 - this.#start);
    this.#start = last.index + 1;
  }

  snapshotStored(snapshot: Snapshot): void {
    if (this.#snapshot === snapshot) this.#snapshot = undefined;
  }
}
