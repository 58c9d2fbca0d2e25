/**
 * Stores a thread's history as an append-only log. The newest entries (the tail) are in the head object, and older ones
 * are in a tree of immutable pages, so the head stays small however long the thread grows.
 */

import { type LogEntry, nodeRef, packNode, packPage, pageRef, sizeOf, type TreeRef } from "../format/log-entries.ts";
import type { ThreadHeadObject } from "../format/thread-head-object.ts";

/** The tail is moved into pages once it exceeds either limit. */
export const maxTailBytes: number = 64 * 1024;
export const maxTailEntries = 64;
/** When the head holds this many references at one tree level, they are merged into a node. */
export const fanout = 16;

export interface NewObject {
  readonly key: string;
  readonly body: Uint8Array;
}

/** Generates a unique object key. */
export type NewKey = () => string;

export function append(thread: ThreadHeadObject, entries: readonly NewEntry[]): ThreadHeadObject {
  const placed = entries.map((entry, index) => ({ ...entry, pos: thread.nextPos + index }) as LogEntry);
  return { ...thread, nextPos: thread.nextPos + entries.length, tail: [...thread.tail, ...placed] };
}

type WithoutPosition<T> = T extends unknown ? Omit<T, "pos"> : never;
export type NewEntry = WithoutPosition<LogEntry>;

export function isFull({ tail }: ThreadHeadObject): boolean {
  if (tail.length > maxTailEntries) return true;
  let bytes = 0;
  for (const entry of tail) {
    bytes += sizeOf(entry);
    if (bytes > maxTailBytes) return true;
  }
  return false;
}

/** Moves the tail into pages. The returned objects must be written before the head that references them (P23). */
export function spill(
  thread: ThreadHeadObject,
  newKey: NewKey,
): { readonly thread: ThreadHeadObject; readonly objects: NewObject[] } {
  const objects: NewObject[] = [];
  const pages = buildPages(thread.tail, newKey, objects);
  const tree = appendPages(thread.tree, pages, newKey, objects);
  return { thread: { ...thread, tail: [], tree }, objects };
}

export function buildPages(entries: readonly LogEntry[], newKey: NewKey, objects: NewObject[]): TreeRef[] {
  const refs: TreeRef[] = [];
  let page: LogEntry[] = [];
  let bytes = 0;
  const close = () => {
    if (page.length === 0) return;
    const key = newKey();
    objects.push({ key, body: packPage(page) });
    refs.push(pageRef(key, page));
    page = [];
    bytes = 0;
  };
  for (const entry of entries) {
    const size = sizeOf(entry);
    if (bytes + size > 2 * maxTailBytes || page.length >= 2 * maxTailEntries) close();
    page.push(entry);
    bytes += size;
  }
  close();
  return refs;
}

/** Appends pages to the tree, merging each full level into one node of the next. */
export function appendPages(
  tree: readonly (readonly TreeRef[])[],
  pages: readonly TreeRef[],
  newKey: NewKey,
  objects: NewObject[],
): readonly (readonly TreeRef[])[] {
  const levels = tree.map((refs) => [...refs]);
  for (const page of pages) {
    let ref = page;
    for (let level = 0; ; level++) {
      const refs = levels[level] ?? [];
      levels[level] = refs;
      refs.push(ref);
      if (refs.length < fanout) break;
      const key = newKey();
      objects.push({ key, body: packNode(refs) });
      ref = nodeRef(key, refs);
      levels[level] = [];
    }
  }
  return levels;
}
