/**
 * The commits of a thread, as the memory saver keeps them. Each object that stays costs the garbage collector more than
 * all else that is done with it: so a small checkpoint is one object, and its numbers and bytes lie side by side with
 * those of others.
 */
import type { Runs } from "./pieces.ts";
import type { EncodedValues, NewCheckpoint } from "./saver.ts";

export interface Row {
  readonly seq: number;
  readonly epoch: number;
  /** Without its deltas. */
  readonly checkpoint: NewCheckpoint;
  readonly deltas?: Readonly<Record<string, Runs>>;
  /** Its checkpoint is gone; what is left of its values others are made of. */
  readonly hollow?: boolean;
}

/** In `page` from `at` on: the time, each channel's version, the values that this commit wrote, and the body. */
interface Small {
  readonly seq: number;
  readonly epoch: number;
  readonly ns: string;
  readonly checkpointId: string;
  readonly parentId: string | null;
  readonly runId: string;
  readonly step: number;
  /** Those that have a value: mostly the same list as the row before has. */
  readonly channels: readonly string[];
  readonly page: Uint8Array;
  readonly at: number;
}

type Kept = Row | Small;

const pageBytes = 65_536;
/** A checkpoint of more bytes is kept as it is. */
const smallBytesMax = 2_048;
const numberBytes = 4;
const timeBytes = 8;

/** Where the small ones of all threads lie. What is let go of leaves its place empty until the whole page is let go. */
export class Pages {
  page: Uint8Array = new Uint8Array(0);
  end = 0;
  #view: DataView = new DataView(this.page.buffer);

  /** Sees to it that so many bytes fit. */
  reserve(bytes: number): void {
    if (this.page.length - this.end >= bytes) return;
    this.page = new Uint8Array(pageBytes);
    this.#view = new DataView(this.page.buffer);
    this.end = 0;
  }

  number(value: number): void {
    this.#view.setUint32(this.end, value, true);
    this.end += numberBytes;
  }

  bytes(bytes: Uint8Array): void {
    this.number(bytes.length);
    this.page.set(bytes, this.end);
    this.end += bytes.length;
  }
}

export class Rows {
  /** In the order of their numbers. */
  #kept: Kept[] = [];
  readonly #pages: Pages;

  constructor(pages: Pages) {
    this.#pages = pages;
  }

  /** To be copied before anybody else has it, as with `all`. */
  get(seq: number): Row | undefined {
    const found = this.#kept[this.#placeOf(seq)];
    return found?.seq === seq ? opened(found) : undefined;
  }

  /** Whether the commit made this checkpoint: without a look at what is in it. */
  made(seq: number, checkpointId: string): boolean {
    const found = this.#kept[this.#placeOf(seq)];
    if (found?.seq !== seq) return false;
    return ("checkpoint" in found ? found.checkpoint : found).checkpointId === checkpointId;
  }

  /** In the order of their numbers. */
  all(): Row[] {
    return this.#kept.map(opened);
  }

  /** Keeps a copy, in place of what was there of the same number. */
  set(row: Row): void {
    const last = this.#kept.at(-1);
    const kept = smallOf(row, last, this.#pages) ?? { ...row, checkpoint: copied(row.checkpoint) };
    if (last === undefined || last.seq < row.seq) this.#kept.push(kept);
    else {
      const place = this.#placeOf(row.seq);
      this.#kept.splice(place, this.#kept[place]?.seq === row.seq ? 1 : 0, kept);
    }
  }

  delete(seq: number): void {
    const place = this.#placeOf(seq);
    if (this.#kept[place]?.seq === seq) this.#kept.splice(place, 1);
  }

  clear(): void {
    this.#kept = [];
  }

  /** Of the first that has this number or a higher one. */
  #placeOf(seq: number): number {
    const kept = this.#kept;
    // Nothing is missing but where history was removed.
    const guess = seq - (kept[0]?.seq ?? 0);
    if (kept[guess]?.seq === seq) return guess;
    let [from, to] = [0, kept.length];
    while (from < to) {
      const middle = (from + to) >> 1;
      if (kept[middle]!.seq < seq) from = middle + 1;
      else to = middle;
    }
    return from;
  }
}

/** Undefined for what is to be kept as it is: big, in pieces, or of an unusual kind. */
function smallOf(
  { seq, epoch, checkpoint, deltas, hollow }: Row,
  before: Kept | undefined,
  pages: Pages,
): Small | undefined {
  const { ns, checkpointId, parentId, runId, step, versions, values, changes, body, atMs = -1 } = checkpoint;
  if (deltas || hollow || changes || !(Number.isSafeInteger(atMs) && atMs >= 0)) return undefined;
  const known = before && !("checkpoint" in before) ? before.channels : undefined;
  const channels = known && sameKeys(versions, known) ? known : Object.keys(versions);
  let size = timeBytes + numberBytes + body.length;
  for (const name of channels) {
    size += numberBytes;
    const version = versions[name]!;
    if (version === seq) size += numberBytes + (values[name]?.length ?? smallBytesMax);
    else if (!(version >= 0 && version < seq)) return undefined;
  }
  if (size > smallBytesMax) return undefined;
  pages.reserve(size);
  const { page, end: at } = pages;
  pages.number(atMs);
  pages.number(Math.floor(atMs / 2 ** 32));
  for (const name of channels) {
    const version = versions[name]!;
    pages.number(version);
    if (version === seq) pages.bytes(values[name]!);
  }
  pages.bytes(body);
  return { seq, epoch, ns, checkpointId, parentId, runId, step, channels, page, at };
}

function sameKeys(object: object, names: readonly string[]): boolean {
  let index = 0;
  for (const key in object) if (names[index++] !== key) return false;
  return index === names.length;
}

/** What a caller does to its bytes afterwards changes nothing here. */
export function copied(checkpoint: NewCheckpoint): NewCheckpoint {
  const { versions, values, changes, body } = checkpoint;
  const own = { ...checkpoint, versions: { ...versions }, values: copiedValues(values), body: body.slice() };
  return changes ? { ...own, changes: copiedValues(changes) } : own;
}

function copiedValues(values: EncodedValues): EncodedValues {
  const own = { ...values } as Record<string, Uint8Array>;
  for (const name of Object.keys(own)) own[name] = own[name]!.slice();
  return own;
}

function opened(kept: Kept): Row {
  if ("checkpoint" in kept) return kept;
  const { seq, epoch, ns, checkpointId, parentId, runId, step, channels, page } = kept;
  let { at } = kept;
  const number = () => {
    const value = page[at]! + page[at + 1]! * 2 ** 8 + page[at + 2]! * 2 ** 16 + page[at + 3]! * 2 ** 24;
    at += numberBytes;
    return value;
  };
  const bytes = () => {
    const length = number();
    at += length;
    return page.subarray(at - length, at);
  };
  const atMs = number() + number() * 2 ** 32;
  const versions: [string, number][] = [];
  const values: [string, Uint8Array][] = [];
  for (const name of channels) {
    const version = number();
    versions.push([name, version]);
    if (version === seq) values.push([name, bytes()]);
  }
  const named = { versions: Object.fromEntries(versions), values: Object.fromEntries(values) as EncodedValues };
  return { seq, epoch, checkpoint: { ns, checkpointId, parentId, runId, step, ...named, body: bytes(), atMs } };
}
