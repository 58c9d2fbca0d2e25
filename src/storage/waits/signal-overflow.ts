/**
 * Holds the signals that do not fit in the front of a thread's inbox, so that a send costs the same however many are waiting. New
 * ones collect in the inbox's document, and move to a page when there are enough. A wait takes a signal only from the front, so it
 * first moves that one there. Pages are written once, and every move is one compare-and-set of the inbox.
 */

import type { Owner } from "../../run/owner.ts";
import { hashJson } from "../../run/request/metadata.ts";
import type { DocumentKey } from "../../run/store/collections.ts";
import { threadKeyPrefix } from "../../run/store/document-index.ts";
import { deleteIfUnchanged, putIfAbsent } from "../../run/store/document-scans-and-updates.ts";
import { type DocumentStore, damagedDocument, type StoredDocument } from "../../run/store/document-store-interface.ts";
import { decodeValue, encodeValue } from "../checkpoint/codec/state-codec.ts";
import type { Inbox, StoredSignal } from "./stored-inbox.ts";

type Overflow = NonNullable<Inbox["overflow"]>;
type PageEntry = Overflow["pages"][number];

interface SignalPage {
  readonly format: 1;
  readonly threadId: string;
  readonly signals: readonly StoredSignal[];
}

/** Chooses the signals to move to the front. */
export interface SignalSelector {
  /** Returns whether to move the signal. It is called for each signal, oldest first. */
  takes(signal: StoredSignal): boolean;
  /** Returns the signal names that are still needed, so that pages without them are not read. Default: all names. */
  names?(): readonly string[];
}

const maxPageSignals = 50;
const maxPageBytes = 16_384;

export class SignalOverflow {
  readonly #store: DocumentStore;
  readonly #threadId: string;

  constructor(store: DocumentStore, threadId: string) {
    this.#store = store;
    this.#threadId = threadId;
  }

  /** Returns the inbox with the signal at its end. A page is stored before the inbox names it. */
  async add(inbox: Inbox, signal: StoredSignal): Promise<Inbox> {
    const { overflowCount = 0, overflow: { pages, tail } = { pages: [], tail: [] } } = inbox;
    const numbered = { ...signal, sequence: overflowCount };
    const fits = tail.length === 0 || (tail.length < maxPageSignals && measure([...tail, numbered]) <= maxPageBytes);
    const overflow = fits
      ? { pages, tail: [...tail, numbered] }
      : { pages: [...pages, await this.#writePage(tail)], tail: [numbered] };
    return { ...inbox, overflow, overflowCount: overflowCount + 1 };
  }

  /** Returns the inbox with the selected signals in its front, each in the order of its arrival. It stores nothing. */
  async moveToFront(inbox: Inbox, selector: SignalSelector): Promise<Inbox> {
    const { overflow, ...rest } = inbox;
    if (!overflow) return inbox;
    const signals = [...inbox.signals];
    const select = (candidates: readonly StoredSignal[]) =>
      candidates.filter((signal) => {
        if (!selector.takes(signal)) return true;
        const later = signals.findIndex(({ sequence = -1 }) => sequence > signal.sequence!);
        signals.splice(later < 0 ? signals.length : later, 0, signal);
        return false;
      });
    const pages: PageEntry[] = [];
    for (const entry of overflow.pages) {
      if (selector.names?.().some((name) => entry.names.includes(hashName(name))) === false) pages.push(entry);
      else {
        const all = await this.#readPage(entry);
        const remaining = select(all.filter(({ sequence }) => !entry.moved.includes(sequence!)));
        const moved = all.filter((signal) => !remaining.includes(signal)).map(({ sequence }) => sequence!);
        if (remaining.length > 0) pages.push(describePage(entry.id, remaining, moved));
      }
    }
    const tail = select(overflow.tail);
    return { ...rest, signals, ...((pages.length > 0 || tail.length > 0) && { overflow: { pages, tail } }) };
  }

  /** Call this once `next` is stored. A page that stays behind has no effect, and is deleted with its thread. */
  async deleteEmptiedPages(previous: Inbox, next: Inbox): Promise<void> {
    const kept = new Set(next.overflow?.pages.map(({ id }) => id));
    for (const { id } of previous.overflow?.pages.filter(({ id }) => !kept.has(id)) ?? []) {
      const document = await this.#store.getDocument(this.#keyOf(id)).catch(() => undefined);
      if (document) await deleteIfUnchanged(this.#store, document).catch(() => undefined);
    }
  }

  /** The page's ID is a hash of its content, so that concurrent senders write the same page. */
  async #writePage(signals: readonly StoredSignal[]): Promise<PageEntry> {
    const id = hashJson(
      signals.map((signal) => [signal.id, signal.sequence!]),
      16,
    );
    const page: SignalPage = { format: 1, threadId: this.#threadId, signals };
    await putIfAbsent(this.#store, { key: this.#keyOf(id), version: id, value: encodeValue(page, "signal") });
    return describePage(id, signals, []);
  }

  /** Erasure may have removed some of a page's signals, or the page. */
  async #readPage({ id }: PageEntry): Promise<readonly StoredSignal[]> {
    const document = await this.#store.getDocument(this.#keyOf(id));
    return document ? decodeSignalPage(document).signals : [];
  }

  #keyOf(id: string): DocumentKey {
    return `${threadKeyPrefix("signalpage/", this.#threadId)}${id}`;
  }
}

/** Returns a version of the inbox whose front has all of its signals. */
export function readWholeInbox(store: DocumentStore, threadId: string, inbox: Inbox): Promise<Inbox> {
  return new SignalOverflow(store, threadId).moveToFront(inbox, { takes: () => true });
}

/** Returns the number and the size of all signals in an inbox. */
export function measureInbox({ signals, overflow }: Inbox): { readonly count: number; readonly bytes: number } {
  const inline = [...signals, ...(overflow?.tail ?? [])];
  const add = (total: { count: number; bytes: number }, { count, bytes }: PageEntry) => ({
    count: total.count + count,
    bytes: total.bytes + bytes,
  });
  return (overflow?.pages ?? []).reduce(add, { count: inline.length, bytes: measure(inline) });
}

/** Throws `DataLoss` if the document is corrupt. */
export function decodeSignalPage(document: StoredDocument): SignalPage {
  const page = decodeValue(document.value) as SignalPage | null;
  if (page?.format === 1 && typeof page.threadId === "string" && Array.isArray(page.signals)) return page;
  throw damagedDocument(document.key);
}

/** Returns a page's stored value with only the signals of some senders, or undefined if that leaves nothing. */
export function filterSignalPage(document: StoredDocument, keeps: (sender: Owner) => boolean): Uint8Array | undefined {
  const page = decodeSignalPage(document);
  const signals = page.signals.filter((signal) => keeps(signal));
  return signals.length > 0 ? encodeValue({ ...page, signals }, "signal") : undefined;
}

function describePage(id: string, remaining: readonly StoredSignal[], moved: readonly number[]): PageEntry {
  const names = [...new Set(remaining.map(({ name }) => hashName(name)))];
  return { id, names, moved, count: remaining.length, bytes: measure(remaining) };
}

/** The hash can be short, because a collision only causes one extra page read. */
function hashName(name: string): string {
  return hashJson(name, 6);
}

function measure(signals: readonly StoredSignal[]): number {
  return encodeValue(signals, "signal").length;
}
