/** Decides which waiting run gets a line's next permit. It reads a few entries at the start of a group, however long the line is. */

import { priorities } from "../../../run/run-record.ts";
import type { DocumentStore } from "../../../run/store/document-store-interface.ts";
import {
  classOf,
  decodeEntry,
  descendantClass,
  entriesOf,
  entryPrefix,
  groupOf,
  keyGroup,
  type LineEntry,
  type Rotation,
} from "./line-documents.ts";

/** The distance between two turns of each priority, which gives them permits in the ratio 64:8:1. */
const strides = [1, 8, 64];
/** Sorts after every character of a group or position. */
const end = "~";

/** Picks the entries for one decision about a line. It caches the pages that it reads, so it must not be reused. */
export class EntryPicker {
  readonly #store: DocumentStore;
  readonly #prefix: string;
  readonly #pageSize: number;
  readonly #pages: { readonly after: string; readonly entries: readonly LineEntry[] }[] = [];
  readonly #picked: Set<string> = new Set();
  /** The head stores this for the next decision. */
  rotation: Rotation | undefined;
  /** True once `pick` has found that no run waits, apart from descendants. */
  isEmpty = false;

  constructor(store: DocumentStore, line: string, rotation: Rotation | undefined, pageSize: number) {
    this.#store = store;
    this.#prefix = entriesOf(line);
    this.#pageSize = pageSize;
    this.rotation = rotation;
  }

  /** Returns the next entry if a permit is free for it. Only descendants can be skipped, because their room depends on their ancestors. */
  async pick(hasRoom: (entry: LineEntry) => boolean): Promise<LineEntry | undefined> {
    let first = await this.#firstAfter("");
    while (first && groupOf(first.key).startsWith(descendantClass) && !hasRoom(first))
      first = await this.#firstAfter(`${groupOf(first.key)}/${end}`);
    this.isEmpty = !first;
    if (!first) return undefined;
    const isNext = first.ancestors || groupOf(first.key) === keyGroup;
    const { entry, rotation } = isNext ? { entry: first, rotation: this.rotation } : await this.#rotate();
    if (!hasRoom(entry)) return undefined;
    this.rotation = rotation;
    this.#picked.add(entry.key);
    return entry;
  }

  /** Picks a priority by stride scheduling, and a queue key within it by round robin. Some priority must have an entry. */
  async #rotate(): Promise<{ entry: LineEntry; rotation: Rotation }> {
    const { delays, groups } = this.rotation ?? { delays: strides, groups: strides.map(() => "") };
    const order = [...strides.keys()].sort((a, b) => delays[a]! - delays[b]!);
    for (const [rank, index] of order.entries()) {
      const name = classOf(priorities[index]!);
      const isInClass = (entry: LineEntry | undefined) => entry && groupOf(entry.key).startsWith(name);
      const first = await this.#firstAfter(name);
      if (!isInClass(first)) continue;
      const next = groups[index] ? await this.#firstAfter(`${groups[index]}/${end}`) : undefined;
      const entry = isInClass(next) ? next! : first!;
      // A priority without entries restarts its stride, so that it cannot accumulate turns.
      const restarts = order.slice(0, rank + 1);
      const left = delays.map((delay, each) => (restarts.includes(each) ? strides[each]! : delay - delays[index]!));
      return { entry, rotation: { delays: left, groups: groups.with(index, groupOf(entry.key)) } };
    }
    throw new Error("The line has no entry with a priority.");
  }

  async #firstAfter(start: string): Promise<LineEntry | undefined> {
    for (let after = this.#prefix + start; ; ) {
      const page = await this.#readPage(after);
      const found = page.find(({ key }) => key > after && !this.#picked.has(key));
      if (found || page.length < this.#pageSize) return found;
      after = page.at(-1)!.key;
    }
  }

  /** Returns a page that has the first entry after the key, if there is one. */
  async #readPage(after: string): Promise<readonly LineEntry[]> {
    const known = this.#pages.find(
      (page) => page.after <= after && (page.entries.length < this.#pageSize || page.entries.at(-1)!.key > after),
    );
    if (known) return known.entries;
    const query = { prefix: entryPrefix, within: this.#prefix, after, limit: this.#pageSize };
    const documents = await this.#store.listDocuments(query);
    const entries = documents.filter(({ key }) => key.startsWith(this.#prefix)).map(decodeEntry);
    this.#pages.push({ after, entries });
    return entries;
  }
}
