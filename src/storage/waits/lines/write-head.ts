/**
 * Stores a line's holders so that a hand-over writes little, whatever the limit. The head has the newest holders, and names immutable
 * pages with the others. A change stores new pages first, and takes effect with the compare-and-set of the head.
 */

import type { Ids } from "../../../ports.ts";
import { hashJson } from "../../../run/request/metadata.ts";
import { writeDocument } from "../../../run/store/collections.ts";
import { storeOf } from "../../../run/store/document-index.ts";
import { eachDocument } from "../../../run/store/document-scans-and-updates.ts";
import type { DocumentStore } from "../../../run/store/document-store-interface.ts";
import {
  encodeHead,
  encodePage,
  type HolderPage,
  headKey,
  type LineHead,
  pageKey,
  type StoredHead,
} from "./line-documents.ts";

export const holdersPerPage = 64;

/** Replaces `previous`, or deletes it if `head` has no holders. Throws `Conflict` if another process has changed it. */
export async function writeHead(
  store: DocumentStore,
  ids: Ids,
  line: string,
  previous: StoredHead,
  head: LineHead,
): Promise<StoredHead> {
  const expected = previous.version;
  if (head.holders.length === 0) {
    await store.deleteDocument(headKey(line), expected!);
    return { version: null, head, pages: [] };
  }
  const unpaged = new Set(head.holders);
  const newPage = (holders: readonly string[]) => ({ id: hashJson(ids.next(), 12), holders });
  const pages: HolderPage[] = [];
  for (const page of previous.pages) {
    const kept = page.holders.filter((id) => unpaged.delete(id));
    if (kept.length === 0) continue;
    const last = pages.at(-1);
    if (last && last.holders.length + kept.length <= holdersPerPage)
      pages[pages.length - 1] = newPage([...last.holders, ...kept]);
    else pages.push(kept.length === page.holders.length ? page : newPage(kept));
  }
  const newest = [...unpaged];
  // A line's first head has no pages, because pages are deleted freely while there is no head.
  while (expected !== null && newest.length > holdersPerPage) pages.push(newPage(newest.splice(0, holdersPerPage)));

  const added = pages.filter((page) => !previous.pages.includes(page));
  await Promise.all(added.map((page) => writeDocument(store, encodePage(line, page))));
  const pageIds = pages.length > 0 ? pages.map(({ id }) => id) : undefined;
  const write = encodeHead(line, { ...head, holders: newest, pageIds }, expected, ids);
  await writeDocument(store, write);
  return { version: write.version, head, pages };
}

/**
 * Lists the keys of a line's pages, including those that a crash or a conflict has left. A listed page that the head does not name may
 * belong to a write in progress. It is safe to delete only after rewriting the head, which makes that write fail.
 */
export async function listPageKeys(store: DocumentStore, line: string): Promise<string[]> {
  const keys: string[] = [];
  for await (const { key } of eachDocument(storeOf(store, line), pageKey(line, ""), { omitValues: true }))
    keys.push(key);
  return keys;
}
