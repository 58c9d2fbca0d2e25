/**
 * Divides a long list into blocks that are stored as files. A chat sends its whole history with each turn, and a list that only grows
 * has the same blocks each time. References to blocks form blocks in turn, so a turn stores only a few of them.
 */
import { isPlainObject } from "../../run/request/field-validators.ts";
import { fromTaggedJson } from "../checkpoint/codec/from-tagged-json.ts";
import { toTaggedJson } from "../checkpoint/codec/to-tagged-json.ts";
import { type FileReference, minFileChars } from "./file-references.ts";

/** Stores the texts as files, and returns a reference to each. */
type StoreTexts = (texts: readonly string[]) => Promise<FileReference[]>;

const referencesPerBlock = 16;

/** Returns the value with references in place of the full blocks of its lists. */
export async function packLists(value: unknown, store: StoreTexts): Promise<unknown> {
  if (!(Array.isArray(value) || isPlainObject(value)) || estimateChars(value) < minFileChars) return value;
  const entries: [string, unknown][] = [];
  for (const [key, item] of Object.entries(value)) entries.push([key, await packLists(item, store)]);
  if (!Array.isArray(value)) return Object.setPrototypeOf(Object.fromEntries(entries), Object.getPrototypeOf(value));
  const items = entries.map(([, item]) => item);
  // The last item, such as the message that an approval continues, often changes before the next turn.
  const last = items.splice(-1);
  return [...(await packItems(items, estimateChars, store)), ...last];
}

/** Returns the items of a block, which may include references to further blocks. */
export function parseBlock(text: string): unknown[] {
  return fromTaggedJson(JSON.parse(text)) as unknown[];
}

async function packItems(items: unknown[], sizeOf: (item: unknown) => number, store: StoreTexts): Promise<unknown[]> {
  const blocks: string[] = [];
  let [start, size] = [0, 0];
  for (const [index, item] of items.entries()) {
    size += sizeOf(item);
    if (size < minFileChars) continue;
    blocks.push(JSON.stringify(toTaggedJson(items.slice(start, index + 1), "messages", Number.MAX_SAFE_INTEGER)));
    [start, size] = [index + 1, 0];
  }
  if (blocks.length === 0) return items;
  const references = (await store(blocks)).map((reference) => ({ ...reference, isBlock: true }));
  return [...(await packItems(references, () => minFileChars / referencesPerBlock, store)), ...items.slice(start)];
}

/** It ignores the order of keys, so equal items end a block at the same place. */
function estimateChars(value: unknown): number {
  if (typeof value === "string" || value instanceof Uint8Array) return value.length + 3;
  if (Array.isArray(value)) return value.reduce((sum: number, item) => sum + estimateChars(item), 3);
  if (!isPlainObject(value)) return 5;
  return Object.entries(value).reduce((sum, [key, item]) => sum + key.length + 3 + estimateChars(item), 3);
}
