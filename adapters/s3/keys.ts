/**
 * Defines the bucket's key layout. IDs are escaped so that LIST returns them in code point order, and so that servers
 * and proxies cannot interpret any part of them as a path.
 */

import { hash } from "../../src/util/string-hash.ts";

const encoder = new TextEncoder();
const hex = "0123456789abcdef";

/** Follows the run ID in a live-run marker's key, and sorts before any character of an encoded ID. */
const liveMark = "!";
const afterLiveMark = '"';
const epochDigits = 16;
const dueTimeDigits = 16;
/** File-backed servers (MinIO, SeaweedFS) allow 255 bytes per path segment, and a marker's token must fit too. */
const maxSegmentLength = 200;
/**
 * Separates the segments of a long ID. Encoded IDs never contain ")", so a segment cannot collide with a shorter ID and
 * sorts after its markers.
 */
const segmentSeparator = ")/";

/** What the key of a due marker says. */
export interface DueMarkerKey {
  readonly dueMs: number;
  /** The key of the run object. */
  readonly runKey: string;
  readonly token: string;
  /** The thread's `dueEpoch` when the marker was written. */
  readonly epoch: number;
}

export class S3Keys {
  readonly #prefix: string;

  constructor(prefix: string) {
    this.#prefix = prefix;
  }

  /** The key of the object that holds the store's identity and format version. */
  get format(): string {
    return `${this.#prefix}agentmatic`;
  }

  probe(token: string): string {
    return `${this.#prefix}probes/${token}`;
  }

  get heads(): string {
    return `${this.#prefix}heads/`;
  }

  head(threadId: string): string {
    return this.heads + this.#toPath(threadId);
  }

  get runs(): string {
    return `${this.#prefix}runs/`;
  }

  run(runId: string): string {
    return this.runs + this.#toPath(runId);
  }

  /** The prefix of the empty marker objects that let coordinators list unfinished runs. */
  get live(): string {
    return `${this.#prefix}live/`;
  }

  /** A marker that is written when the run wakes or leaves a line also names the revision of its record. */
  liveRun(runId: string, token: string, revision?: number): string {
    return this.live + this.#markerName(runId, token, revision);
  }

  /** The prefix of the markers of unfinished runs that have entered a line. */
  get inLine(): string {
    return `${this.#prefix}inline/`;
  }

  /** After a wake-up, the marker also names the revision of the woken record. */
  runInLine(runId: string, token: string, revision?: number): string {
    return this.inLine + this.#markerName(runId, token, revision);
  }

  /** The prefix of the markers of a scope's paused runs, which sort by due time. A preview's name can be too long for a key. */
  due(scope: string): string {
    return `${this.#prefix}due/${scope === "" ? "main" : encodeId(hash(scope))}/`;
  }

  dueRun(scope: string, dueMs: number, runId: string, token: string, epoch: number): string {
    const time = String(Math.min(Math.max(0, Math.ceil(dueMs)), Number.MAX_SAFE_INTEGER)).padStart(dueTimeDigits, "0");
    return `${this.due(scope)}${time}/${this.#markerName(runId, token, epoch)}`;
  }

  /** `prefix` is that of the marker's scope. */
  parseDueMarker(prefix: string, key: string): DueMarkerKey {
    const time = key.slice(prefix.length, prefix.length + dueTimeDigits);
    const { key: runKey, token, revision: epoch } = this.parseMarker(`${prefix}${time}/`, key);
    return { dueMs: Number(time), runKey, token, epoch };
  }

  /** Returns a cursor that sorts after this run's markers under `prefix` and before those of the next run. */
  markerAfter(prefix: string, runId: string): string {
    return `${prefix}${this.#toPath(runId)}${afterLiveMark}`;
  }

  /** Extracts the run object's key, the token and the revision from the key of a marker under `prefix`. */
  parseMarker(
    prefix: string,
    key: string,
  ): { readonly key: string; readonly token: string; readonly revision: number } {
    const [id = "", token = "", revision = 0] = key.slice(prefix.length).split(liveMark);
    return { key: this.runs + id, token, revision: Number(revision) };
  }

  /** Returns the prefix of a thread's history pages, large payloads and pages of messages. */
  thread(threadId: string): string {
    return `${this.#prefix}data/${this.#toPath(threadId)}/`;
  }

  data(threadId: string, epoch: number, token: string): string {
    return this.thread(threadId) + objectName(epoch, token);
  }

  mailPages(threadId: string): string {
    return `${this.thread(threadId)}mail/`;
  }

  mailPage(threadId: string, epoch: number, token: string): string {
    return this.mailPages(threadId) + objectName(epoch, token);
  }

  /** Returns the prefix of a thread's pending-delete manifests. */
  pendingDeletes(threadId: string): string {
    return `${this.#prefix}remains/${this.#toPath(threadId)}/`;
  }

  get members(): string {
    return `${this.#prefix}members/`;
  }

  member(memberId: string): string {
    return this.members + this.#toPath(memberId);
  }

  /** `under` is the first segment of a document key, including its slash. */
  documentsUnder(under: string): string {
    return `${this.#prefix}documents/${under}`;
  }

  document(key: string): string {
    const name = key.indexOf("/") + 1;
    return this.documentsUnder(key.slice(0, name)) + this.#toPath(key.slice(name));
  }

  #markerName(runId: string, token: string, version: number | undefined): string {
    return `${this.#toPath(runId)}${liveMark}${token}${version ? liveMark + version : ""}`;
  }

  /** Encodes an ID and splits it at fixed offsets, which preserves sort order. */
  #toPath(id: string): string {
    const text = encodeId(id);
    let path = text.slice(0, maxSegmentLength);
    for (let at = maxSegmentLength; at < text.length; at += maxSegmentLength)
      path += segmentSeparator + text.slice(at, at + maxSegmentLength);
    return path;
  }
}

function objectName(epoch: number, token: string): string {
  return `${String(epoch).padStart(epochDigits, "0")}-${token}`;
}

/** The epoch under which an object of a thread was written. */
export function epochOf(key: string): number {
  return Number(key.slice(key.lastIndexOf("/") + 1).slice(0, epochDigits));
}

/** Keeps letters, digits and "-", and escapes other bytes as two or three characters that preserve sort order. */
export function encodeId(id: string): string {
  let text = "";
  for (const byte of encoder.encode(id)) text += encodeByte(byte);
  return text;
}

/** The first byte of each escaped range, and the escape character that sorts in its place. */
const escapeRanges: readonly (readonly [from: number, mark: string])[] = [
  [0x7b, "~"],
  [0x5b, "_"],
  [0x3a, ":"],
  [0x2e, "."],
  [0x20, "("],
  [0x00, "$"],
];

function encodeByte(byte: number): string {
  if (isPlain(byte)) return String.fromCharCode(byte);
  const [from, mark] = escapeRanges.find(([first]) => byte >= first)!;
  const rank = byte - from;
  // The lowest and highest ranges have more than 16 values, so they need two hex digits.
  return from === 0x7b || from === 0 ? `${mark}${hex[rank >> 4]}${hex[rank & 15]}` : `${mark}${hex[rank]}`;
}

function isPlain(byte: number): boolean {
  return (
    byte === 0x2d || (byte >= 0x30 && byte <= 0x39) || (byte >= 0x41 && byte <= 0x5a) || (byte >= 0x61 && byte <= 0x7a)
  );
}
