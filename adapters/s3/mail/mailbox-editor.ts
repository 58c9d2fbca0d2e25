/**
 * Changes a thread's messages from within a change of its head. A change rewrites only the pages that it touches and their
 * neighbors, so its cost does not depend on the backlog, and removed data does not stay in the bucket.
 *
 * A page is written for one attempt to write the head, and no other attempt uses it. So a page that existed before a write of
 * the head, and that this head does not reference, will never be referenced.
 */

import { type ConsumedMessage, minRememberedKeys } from "../../../src/run/store/wait-store-interface.ts";
import { mayContain } from "../format/bloom-filter.ts";
import {
  emptyMailbox,
  type MailEntry,
  type MailList,
  type MailPageRef,
  type MailSize,
  mailPageKeys,
  mailSize,
} from "../format/mailbox.ts";
import type { ThreadHeadObject } from "../format/thread-head-object.ts";
import type { StoreContext } from "../store-context.ts";

/** A list's tail moves into pages once it exceeds either limit. */
const maxTail: MailSize = { count: 32, bytes: 8 * 1024 };
/** Only a page with a single entry can be larger. */
const maxPage: MailSize = { count: 256, bytes: 64 * 1024 };

type Part = MailPageRef | MailEntry;

/** Serves one operation, with all of its attempts. Each method returns the same head if it changes nothing. */
export class MailboxEditor {
  readonly #store: StoreContext;
  /** The pages that any attempt has written or replaced. */
  readonly #touched: Set<string> = new Set();

  constructor(store: StoreContext) {
    this.#store = store;
  }

  async add(thread: ThreadHeadObject, message: MailEntry): Promise<ThreadHeadObject> {
    const { count, unconsumed, consumed } = thread.mailbox ?? emptyMailbox;
    const added = await this.#append(thread, unconsumed, [message]);
    return { ...thread, mailbox: { count: count + 1, unconsumed: added, consumed } };
  }

  async consume(thread: ThreadHeadObject, messages: readonly ConsumedMessage[]): Promise<ThreadHeadObject> {
    const { mailbox } = thread;
    if (!mailbox) return thread;
    const keys = messages.map(({ key }) => key);
    const found = new Set((await this.#store.mailPages.find(mailbox.unconsumed, keys)).map(({ key }) => key));
    if (found.size === 0) return thread;
    const removing = this.#edit(thread, mailbox.unconsumed, new Set(found), () => []);
    // Deleting from the set also skips a key that is given twice.
    const replies = messages
      .filter(({ key }) => found.delete(key))
      .map(({ key, reply }) => ({ key, data: reply && new Uint8Array(reply) }));
    const [unconsumed, consumed] = await Promise.all([removing, this.#remember(thread, mailbox.consumed, replies)]);
    return { ...thread, mailbox: { ...mailbox, unconsumed, consumed } };
  }

  /** Replaces the data of the entry with this key in one of the lists. */
  async replace(
    thread: ThreadHeadObject,
    list: "unconsumed" | "consumed",
    entry: MailEntry,
  ): Promise<ThreadHeadObject> {
    const { mailbox } = thread;
    if (!mailbox) return thread;
    const [found] = await this.#store.mailPages.find(mailbox[list], [entry.key]);
    if (!found?.data) return thread;
    const edited = await this.#edit(thread, mailbox[list], new Set([entry.key]), () => [entry]);
    return { ...thread, mailbox: { ...mailbox, [list]: edited } };
  }

  /** Deletes, in the background, the pages that the operation has left unused. `thread` is its stored result. */
  deleteUnusedPages(thread: ThreadHeadObject | undefined): void {
    const used = new Set(mailPageKeys(thread?.mailbox));
    const unused = [...this.#touched].filter((key) => !used.has(key));
    if (unused.length > 0) this.#store.runInBackground(() => this.#store.client.delete(unused));
  }

  /** Appends consumed keys, and forgets the oldest pages that are no longer needed. */
  #remember(thread: ThreadHeadObject, list: MailList, entries: readonly MailEntry[]): Promise<MailList> {
    const pages = [...list.pages];
    while (pages.length > 0 && mailSize([...pages.slice(1), ...list.tail, ...entries]).count >= minRememberedKeys)
      this.#touched.add(pages.shift()!.objectKey);
    return this.#append(thread, { pages, tail: list.tail }, entries.slice(-minRememberedKeys));
  }

  #append(thread: ThreadHeadObject, { pages, tail }: MailList, entries: readonly MailEntry[]): Promise<MailList> {
    return this.#paginate(thread, pages, [...tail, ...entries]);
  }

  /** Puts the result of `replacement` in the place of each entry with one of these keys. */
  async #edit(
    thread: ThreadHeadObject,
    { pages, tail }: MailList,
    keys: ReadonlySet<string>,
    replacement: () => MailEntry[],
  ): Promise<MailList> {
    const editEntry = (entry: MailEntry) => (keys.has(entry.key) ? replacement() : [entry]);
    const editPage = async (ref: MailPageRef): Promise<Part[]> => {
      const entries = mayContain(ref.bloom, [...keys]) ? await this.#store.mailPages.read(ref) : [];
      if (!entries.some(({ key }) => keys.has(key))) return [ref];
      this.#touched.add(ref.objectKey);
      return entries.flatMap(editEntry);
    };
    return this.#paginate(thread, (await Promise.all(pages.map(editPage))).flat(), tail.flatMap(editEntry));
  }

  /** Stores `older`, and a tail that is too large, as pages. Neighbors that fit in one page are merged, which keeps the head small. */
  async #paginate(thread: ThreadHeadObject, older: readonly Part[], tail: readonly MailEntry[]): Promise<MailList> {
    const keepsTail = fits(tail, maxTail);
    const groups: Part[][] = [];
    for (const part of keepsTail ? older : [...older, ...tail]) {
      const last = groups.at(-1);
      if (last && fits([...last, part], maxPage)) last.push(part);
      else groups.push([part]);
    }
    const pages = await Promise.all(groups.map((group) => this.#toPage(thread, group)));
    return { pages, tail: keepsTail ? tail : [] };
  }

  async #toPage({ threadId, epoch }: ThreadHeadObject, parts: readonly Part[]): Promise<MailPageRef> {
    const { mailPages, keys, ids } = this.#store;
    const first = parts[0]!;
    if (parts.length === 1 && "objectKey" in first) return first;
    const entries = await Promise.all(parts.map(async (part) => ("objectKey" in part ? mailPages.read(part) : [part])));
    for (const part of parts) if ("objectKey" in part) this.#touched.add(part.objectKey);
    const objectKey = keys.mailPage(threadId, epoch, ids.next());
    this.#touched.add(objectKey);
    return mailPages.write(objectKey, entries.flat());
  }
}

function fits(parts: readonly Part[], limit: MailSize): boolean {
  const { count, bytes } = mailSize(parts);
  return count <= limit.count && bytes <= limit.bytes;
}
