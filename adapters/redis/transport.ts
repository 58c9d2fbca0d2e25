/** What the saver needs of a Redis client: script calls and a few commands, answered one by one. */

/** Answers are texts, whole numbers, nothing, or lists of them. All bytes that are stored are UTF-8 (text.ts). */
export type Reply = string | number | null | readonly Reply[];

export interface ScriptCall {
  readonly sha: string;
  /** Goes along where the server does not know the script yet. */
  readonly source: string | undefined;
  /** All under one hash tag, unless the transport `isOneServer`. */
  readonly keys: readonly string[];
  readonly args: readonly string[];
  /** For how many calls it stands; 1 if not given. */
  readonly weight?: number;
}

/**
 * Rejects with a `Refusal` where the server answered that it will not; with anything else the answer is lost, and the
 * call may or may not have been carried out. Calls of one turn go together, in one round trip.
 */
export interface Transport {
  /** For messages: `Redis`, `Upstash Redis`. */
  readonly name: string;
  /** True where all keys lie on one server, as far as is known. */
  readonly isOneServer?: boolean;
  script(call: ScriptCall, lane: Lane): Promise<Reply>;
  /**
   * INFO, CONFIG and the like: the answer of each server that takes writes, null of one that gave none where others did. A
   * service that does not offer them refuses.
   */
  command(args: readonly string[]): Promise<readonly Reply[]>;
  /** For one that makes connections, or finds servers by itself: what only those of this store have. */
  recognize?(mark: Mark): void;
  close(): Promise<void>;
}

/** A field of a hash, and its value. */
export interface Mark {
  readonly key: string;
  readonly field: string;
  readonly value: string;
  /** Told what a new connection has found there: throws where that is another store's. */
  readonly vouch: (found: Reply) => void;
}

/**
 * `reads` are apart, as long answers must not stand before a lease's renewal. `unordered`: writes that may pass others and be
 * passed, as whatever builds on one waits for its answer.
 */
export type Lane = "writes" | "unordered" | "reads";

/** The server's own no, such as `OOM command not allowed when used memory > 'maxmemory'`. */
export class Refusal extends Error {
  /** The first word of the answer: OOM, NOSCRIPT, READONLY, … */
  readonly word: string;

  constructor(text: string) {
    super(text);
    this.name = "Refusal";
    this.word = /^[A-Z]+/.exec(text)?.[0] ?? "ERR";
  }
}

/** Evalsha where the server has seen the script, else eval, which makes it known. */
export function commandOf({ sha, source, keys, args }: ScriptCall): string[] {
  const head = source === undefined ? ["EVALSHA", sha] : ["EVAL", source];
  return [...head, String(keys.length), ...keys, ...args];
}
