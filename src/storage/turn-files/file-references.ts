/** Finds and replaces the long strings in a value, and the references that stand for them. */
import { isPlainObject } from "../../run/request/field-validators.ts";

export const fileTag = "agentmatic.file";

export interface FileReference {
  /** The file's name. */
  readonly [fileTag]: string;
  readonly length: number;
  /** Set if it stands for a `URL`, to which the AI SDK converts a data URL. */
  readonly isUrl?: true;
  /** Set if it stands for several items of the list that holds it. See `list-blocks.ts`. */
  readonly isBlock?: true;
}

/** Shorter strings stay inline, since each file costs a read in every turn. */
export const minFileChars: number = 16 * 1024;

export function isLongText(item: unknown): item is string | URL {
  return (typeof item === "string" || item instanceof URL) && String(item).length >= minFileChars;
}

export function isFileReference(item: unknown): item is FileReference {
  if (!isPlainObject(item) || typeof item[fileTag] !== "string") return false;
  return /^[\da-f]{32}$/.test(item[fileTag]) && Number.isSafeInteger(item.length);
}

/** Searches arrays and plain objects. */
export function findItems<Item>(value: unknown, matches: (item: unknown) => item is Item): Item[] {
  if (matches(value)) return [value];
  if (!Array.isArray(value) && !isPlainObject(value)) return [];
  return Object.values(value).flatMap((item) => findItems(item, matches));
}

/** Copies only the arrays and objects that change. */
export function replaceItems<Item>(
  value: unknown,
  matches: (item: unknown) => item is Item,
  convert: (item: Item) => unknown,
): unknown {
  if (matches(value)) return convert(value);
  if (!Array.isArray(value) && !isPlainObject(value)) return value;
  const before = Object.entries(value);
  const after = before.map(([key, item]) => [key, replaceItems(item, matches, convert)] as const);
  if (after.every(([, item], index) => Object.is(item, before[index]![1]))) return value;
  if (Array.isArray(value)) return after.map(([, item]) => item);
  return Object.setPrototypeOf(Object.fromEntries(after), Object.getPrototypeOf(value));
}
