/**
 * The commits of a thread, as the memory saver keeps them. Each object that stays costs the garbage collector more than
 * all else that is done with it: so small checkpoints that follow each other are one object, and their numbers and bytes
 * lie side by side with those of others.
 */
import { added } from "../run/list.ts";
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

/**
 * Supersteps of one claim, each the parent of the next; `seq`, `step` and `parentId` are the first one's. Each has in `page`:
 * where the one before it lies, the time, each channel's version, the values that it wrote, and the body.
 */
interface Stretch {
  readonly seq: number;
  readonly epoch: number;
  readonly ns: string;
  readonly checkpointIds: string[];
  readonly parentId: string | null;
  readonly runId: string;
  readonly step: number;
  /** Those that have a value: mostly the same list as the one before has. */
  readonly channels: readonly string[];
  readonly page: Uint8Array;
  /** Where the last one lies. */
  at: number;
}

type Kept = Row | Stretch;

/** To read one takes a look at all that follow it. */
const stretchMax = 16;
const pageBytes = 65_536;
/** A checkpoint of more bytes is kept as it is. */
const smallBytesMax = 2_048;
const numberBytes = 4;
const timeBytes = 8;

/** Where the small ones of all threads lie. What is let go of leaves its place empty until the whole page is let go. */
export class Pages {
  page: Uint8Array = new Uint8Array(0);
  end = 0;
  /** Those of the last one: the first of another thread mostly has the same. */
  channels: readonly string[] = [];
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
    return found && found.seq <= seq ? opened(alone(found, seq)) : undefined;
  }

  /** Whether the commit made this checkpoint: without a look at what is in it. */
  made(seq: number, checkpointId: string): boolean {
    const found = this.#kept[this.#placeOf(seq)];
    if (!found || found.seq > seq) return false;
    return checkpointId === (isRow(found) ? found.checkpoint.checkpointId : found.checkpointIds[seq - found.seq]);
  }

  /** In the order of their numbers. */
  all(): Row[] {
    return this.#kept.flatMap(apart).map(opened);
  }

  /** Keeps a copy, in place of what was there of the same number. */
  set(row: Row): void {
    const last = this.#kept.at(-1);
    if (last && lastOf(last) >= row.seq) {
      this.#replace(row.seq, keptOf(row, undefined, this.#pages));
      return;
    }
    const kept = keptOf(row, last && !isRow(last) ? last : undefined, this.#pages);
    if (kept !== last) this.#kept = added(this.#kept, kept);
  }

  delete(seq: number): void {
    this.#replace(seq);
  }

  clear(): void {
    this.#kept = [];
  }

  #replace(seq: number, ...by: Kept[]): void {
    const place = this.#placeOf(seq);
    const around = this.#kept.slice(place, place + 1).flatMap(apart);
    const [before, after] = [around.filter((one) => one.seq < seq), around.filter((one) => one.seq > seq)];
    this.#kept.splice(place, 1, ...before, ...by, ...after);
  }

  /** Of the first that has this number or a higher one. */
  #placeOf(seq: number): number {
    const kept = this.#kept;
    let [from, to] = [0, kept.length];
    while (from < to) {
      const middle = (from + to) >> 1;
      if (lastOf(kept[middle]!) < seq) from = middle + 1;
      else to = middle;
    }
    return from;
  }
}

function isRow(kept: Kept): kept is Row {
  return "checkpoint" in kept;
}

/** The number of its last commit. */
function lastOf(kept: Kept): number {
  return isRow(kept) ? kept.seq : kept.seq + kept.checkpointIds.length - 1;
}

/** `before` itself where the row has become part of it. */
function keptOf(row: Row, before: Stretch | undefined, pages: Pages): Kept {
  const { seq, epoch, checkpoint } = row;
  const { ns, checkpointId, parentId, runId, step, versions, values, body, atMs = 0 } = checkpoint;
  const known = before?.channels ?? pages.channels;
  const channels = sameKeys(versions, known) ? known : Object.keys(versions);
  const size = sizeOf(row, channels);
  if (size > smallBytesMax) return { ...row, checkpoint: copied(checkpoint) };
  pages.channels = channels;
  pages.reserve(size);
  const { page, end: at } = pages;
  pages.number(before?.at ?? 0);
  pages.number(atMs);
  pages.number(Math.floor(atMs / 2 ** 32));
  for (const name of channels) {
    const version = versions[name]!;
    pages.number(version);
    if (version === seq) pages.bytes(values[name]!);
  }
  pages.bytes(body);
  if (before?.page !== page || before.channels !== channels || !follows(row, before)) {
    return { seq, epoch, ns, checkpointIds: [checkpointId], parentId, runId, step, channels, page, at };
  }
  before.checkpointIds.push(checkpointId);
  before.at = at;
  return before;
}

/** Its bytes in a page; infinite for what has no place there: in pieces, or of an unusual kind. */
function sizeOf({ seq, checkpoint, deltas, hollow }: Row, channels: readonly string[]): number {
  const { versions, values, changes, body, atMs = -1 } = checkpoint;
  if (deltas || hollow || changes || !(Number.isSafeInteger(atMs) && atMs >= 0)) return Number.POSITIVE_INFINITY;
  let size = timeBytes + 2 * numberBytes + body.length;
  for (const name of channels) {
    size += numberBytes;
    const version = versions[name]!;
    if (version === seq) size += numberBytes + (values[name]?.length ?? smallBytesMax);
    else if (!(version >= 0 && version < seq)) return Number.POSITIVE_INFINITY;
  }
  return size;
}

function follows({ seq, epoch, checkpoint: { ns, runId, step, parentId } }: Row, before: Stretch): boolean {
  const { length } = before.checkpointIds;
  if (length === stretchMax || seq !== before.seq + length || step !== before.step + length) return false;
  return (
    epoch === before.epoch &&
    ns === before.ns &&
    runId === before.runId &&
    parentId === before.checkpointIds[length - 1]
  );
}

/** One of its commits, by itself. */
function alone(kept: Kept, seq: number): Kept {
  if (isRow(kept)) return kept;
  const { checkpointIds, page } = kept;
  const index = seq - kept.seq;
  let { at } = kept;
  for (let later = checkpointIds.length - 1; later > index; later--) at = numberAt(page, at);
  const parentId = index > 0 ? checkpointIds[index - 1]! : kept.parentId;
  return { ...kept, seq, checkpointIds: [checkpointIds[index]!], parentId, step: kept.step + index, at };
}

function apart(kept: Kept): Kept[] {
  return isRow(kept) ? [kept] : kept.checkpointIds.map((_, index) => alone(kept, kept.seq + index));
}

function numberAt(page: Uint8Array, at: number): number {
  return page[at]! + page[at + 1]! * 2 ** 8 + page[at + 2]! * 2 ** 16 + page[at + 3]! * 2 ** 24;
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

/** Of one commit alone. */
function opened(kept: Kept): Row {
  if (isRow(kept)) return kept;
  const { seq, epoch, ns, parentId, runId, step, channels, page } = kept;
  const checkpointId = kept.checkpointIds[0]!;
  let at = kept.at + numberBytes;
  const number = () => {
    const value = numberAt(page, at);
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
