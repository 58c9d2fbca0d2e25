/**
 * Where everything lies in the bucket. Ids are written so that keys sort as the ids do by code point (LIST answers in the
 * order of UTF-8 bytes), and so that none has a slash, a dot or anything else that servers and proxies read meaning into.
 */

const encoder = new TextEncoder();
const hex = "0123456789abcdef";

/** Behind a live run's id: sorts before everything that an id can hold. */
const liveMark = "!";
const afterLiveMark = '"';
const epochDigits = 16;
/** Servers that keep objects as files (MinIO, SeaweedFS) take 255 bytes between two slashes; a mark's token needs room, too. */
const partMax = 200;
/** No id holds the bracket: a longer id's folder is never a shorter one's object or folder, and sorts behind that one's marks. */
const goesOn = ")/";

export class Keys {
  /** Format 1 has each id in one piece. The store says which it is before any key with an id is asked for. */
  cutsIds = true;
  readonly #prefix: string;

  constructor(prefix: string) {
    this.#prefix = prefix;
  }

  /** Who the store is and which format it has. */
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
    return this.heads + this.#named(threadId);
  }

  get runs(): string {
    return `${this.#prefix}runs/`;
  }

  run(runId: string): string {
    return this.runs + this.#named(runId);
  }

  /** One small object for each run that is not over, for those who look for work. */
  get live(): string {
    return `${this.#prefix}live/`;
  }

  liveRun(runId: string, token: string): string {
    return `${this.live}${this.#named(runId)}${liveMark}${token}`;
  }

  /** Sorts behind every mark of this run, and before those of the next. */
  liveAfter(runId: string): string {
    return `${this.live}${this.#named(runId)}${afterLiveMark}`;
  }

  /** The run's own object and its token, from the key of its mark. */
  runOfLive(key: string): { readonly key: string; readonly token: string } {
    const [id = "", token = ""] = key.slice(this.live.length).split(liveMark);
    return { key: this.runs + id, token };
  }

  /** All that a thread's head names: pages of its history, big values. */
  thread(threadId: string): string {
    return `${this.#prefix}data/${this.#named(threadId)}/`;
  }

  data(threadId: string, epoch: number, token: string): string {
    return `${this.thread(threadId)}${String(epoch).padStart(epochDigits, "0")}-${token}`;
  }

  /** Notes of what removals have yet to take away. */
  remains(threadId: string): string {
    return `${this.#prefix}remains/${this.#named(threadId)}/`;
  }

  get members(): string {
    return `${this.#prefix}members/`;
  }

  member(memberId: string): string {
    return this.members + this.#named(memberId);
  }

  /** `under`: the word and the slash with which keys of documents begin. */
  documentsUnder(under: string): string {
    return `${this.#prefix}documents/${under}`;
  }

  document(key: string): string {
    const name = key.indexOf("/") + 1;
    return this.documentsUnder(key.slice(0, name)) + this.#named(key.slice(name));
  }

  /** Cut at the same places in all ids, so that their order stays. */
  #named(id: string): string {
    const text = encodeId(id);
    if (!this.cutsIds) return text;
    let named = text.slice(0, partMax);
    for (let at = partMax; at < text.length; at += partMax) named += goesOn + text.slice(at, at + partMax);
    return named;
  }
}

/** The epoch under which an object of a thread was written. */
export function epochOf(key: string): number {
  return Number(key.slice(key.lastIndexOf("/") + 1).slice(0, epochDigits));
}

/** Letters, digits and "-" as they are; the rest in two or three characters whose first keeps the order. */
export function encodeId(id: string): string {
  let text = "";
  for (const byte of encoder.encode(id)) text += encodeByte(byte);
  return text;
}

/** Where each kind of sign begins, and the character that sorts in its place. */
const signs: readonly (readonly [from: number, mark: string])[] = [
  [0x7b, "~"],
  [0x5b, "_"],
  [0x3a, ":"],
  [0x2e, "."],
  [0x20, "("],
  [0x00, "$"],
];

function encodeByte(byte: number): string {
  if (isPlain(byte)) return String.fromCharCode(byte);
  const [from, mark] = signs.find(([first]) => byte >= first)!;
  const rank = byte - from;
  // Those at both ends are more than one digit counts.
  return from === 0x7b || from === 0 ? `${mark}${hex[rank >> 4]}${hex[rank & 15]}` : `${mark}${hex[rank]}`;
}

function isPlain(byte: number): boolean {
  return (
    byte === 0x2d || (byte >= 0x30 && byte <= 0x39) || (byte >= 0x41 && byte <= 0x5a) || (byte >= 0x61 && byte <= 0x7a)
  );
}
