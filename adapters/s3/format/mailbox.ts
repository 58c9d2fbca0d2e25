/** Defines and encodes a thread's messages. The newest are in the head object, and older ones are in pages. */

import { pack, unpack } from "./object-format.ts";

export interface Mailbox {
  /** How many messages the thread has stored since it was created or deleted. */
  readonly count: number;
  /** In the order of sending. Each entry has its message's data. */
  readonly unconsumed: MailList;
  /** In the order of consumption. An entry has data if it has a reply. */
  readonly consumed: MailList;
}

export interface MailList {
  /** The older entries, oldest first. */
  readonly pages: readonly MailPageRef[];
  readonly tail: readonly MailEntry[];
}

export interface MailEntry {
  readonly key: string;
  readonly data?: Uint8Array | undefined;
}

export interface MailSize {
  readonly count: number;
  /** The total length of the entries' data. */
  readonly bytes: number;
}

export interface MailPageRef extends MailSize {
  readonly objectKey: string;
  /** A Bloom filter of the entries' keys. */
  readonly bloom: string;
}

const emptyList: MailList = { pages: [], tail: [] };
export const emptyMailbox: Mailbox = { count: 0, unconsumed: emptyList, consumed: emptyList };

/** A key, and the index of the blob with its data. */
type EntryJson = readonly [key: string, blob?: number];
type ListJson = readonly [pages: readonly MailPageRef[], tail: readonly EntryJson[]];
export type MailboxJson = readonly [count: number, unconsumed: ListJson, consumed: ListJson];

export function encodeMailbox({ count, unconsumed, consumed }: Mailbox, blobs: Uint8Array[]): MailboxJson {
  const encodeList = ({ pages, tail }: MailList): ListJson => [pages, encodeEntries(tail, blobs)];
  return [count, encodeList(unconsumed), encodeList(consumed)];
}

export function decodeMailbox([count, unconsumed, consumed]: MailboxJson, blobs: readonly Uint8Array[]): Mailbox {
  const decodeList = ([pages, tail]: ListJson): MailList => ({ pages, tail: decodeEntries(tail, blobs) });
  return { count, unconsumed: decodeList(unconsumed), consumed: decodeList(consumed) };
}

export function packMailPage(entries: readonly MailEntry[]): Uint8Array {
  const blobs: Uint8Array[] = [];
  return pack("mail", encodeEntries(entries, blobs), blobs);
}

export function unpackMailPage(body: Uint8Array, key: string): readonly MailEntry[] {
  const { json, blobs } = unpack("mail", body, key);
  return decodeEntries(json as readonly EntryJson[], blobs);
}

export function mailPageKeys({ unconsumed, consumed }: Mailbox = emptyMailbox): string[] {
  return [...unconsumed.pages, ...consumed.pages].map(({ objectKey }) => objectKey);
}

/** Adds up the sizes of pages and single entries. */
export function mailSize(parts: readonly (MailPageRef | MailEntry)[]): MailSize {
  let [count, bytes] = [0, 0];
  for (const part of parts) {
    count += "objectKey" in part ? part.count : 1;
    bytes += "objectKey" in part ? part.bytes : (part.data?.length ?? 0);
  }
  return { count, bytes };
}

function encodeEntries(entries: readonly MailEntry[], blobs: Uint8Array[]): EntryJson[] {
  return entries.map(({ key, data }) => (data ? [key, blobs.push(data) - 1] : [key]));
}

function decodeEntries(json: readonly EntryJson[], blobs: readonly Uint8Array[]): MailEntry[] {
  return json.map(([key, blob]) => (blob === undefined ? { key } : { key, data: blobs[blob]! }));
}
