/** Calls scripts, and settles what becomes of those whose answer is lost. */
import { AgentmaticError } from "../../src/errors.ts";
import { type Ports, sleep } from "../../src/ports.ts";
import { closed, failure, isLost } from "./failure.ts";
import { type Lane, Refusal, type Reply, type Transport } from "./transport.ts";

/** Tries after the first of a call whose answer was lost: with the waits below, about four seconds in all. */
const lostTriesMax = 8;
const retryWaitMs = { first: 25, most: 1_000 } as const;
/** Calls that may be under way or wait. */
export const callsMax = 10_000;

export interface RunOptions {
  readonly lane?: Lane;
  /** For how many calls it stands; 1 if not given. */
  readonly weight?: number;
  /** Tries after the first where answers are lost; 8 if not given. */
  readonly lostTries?: number;
  /** Called where an answer was lost, so that the call is about to be issued a second time. */
  readonly onLost?: () => void;
}

export class Client {
  readonly transport: Transport;
  readonly #ports: Ports;
  readonly #closing: AbortController = new AbortController();
  readonly #shas: Map<string, string | Promise<unknown>> = new Map();
  #calls = 0;

  constructor(transport: Transport, ports: Ports) {
    this.transport = transport;
    this.#ports = ports;
  }

  /**
   * A lost answer is settled by issuing the very same call again (P7), so every script must be harmless when it is
   * carried out twice. Throws `AgentmaticError`s only.
   */
  run(source: string, keys: readonly string[], args: readonly string[], options: RunOptions = {}): Promise<Reply> {
    if (this.#calls >= callsMax) {
      const message = `${this.transport.name}: ${callsMax} calls wait for an answer already`;
      return Promise.reject(new AgentmaticError("ResourceExhausted", message, { retryAfterMs: 100 }));
    }
    return this.#settled(() => this.#script(source, keys, args, options), options);
  }

  /** As `run`, for a command without a script: an answer of each server, none where there is no such command. */
  async command(args: readonly string[], options: RunOptions = {}): Promise<readonly Reply[]> {
    try {
      return await this.#settled(() => this.transport.command(args), options);
    } catch (error) {
      const words: readonly unknown[] = ["NOPERM", "ERR"];
      if (AgentmaticError.is(error) && words.includes(error.details.redis)) return [];
      throw error;
    }
  }

  async close(): Promise<void> {
    if (this.#closing.signal.aborted) return;
    this.#closing.abort(closed());
    await this.transport.close();
  }

  async #settled<T>(call: () => Promise<T>, options: RunOptions): Promise<T> {
    const { lostTries: lostMax = lostTriesMax, weight = 1 } = options;
    this.#calls += weight;
    try {
      for (let lost = 0; ; lost++) {
        if (this.#closing.signal.aborted) throw this.#closing.signal.reason;
        try {
          return await call();
        } catch (thrown) {
          if (!isLost(thrown) || lost >= lostMax) throw failure(this.transport.name, thrown);
          options.onLost?.();
          await this.backOff(lost);
        }
      }
    } finally {
      this.#calls -= weight;
    }
  }

  /** By its hash; with its text where the server has been restarted, or never saw it. */
  #script(source: string, keys: readonly string[], args: readonly string[], options: RunOptions): Promise<Reply> {
    const { lane = "writes", weight = 1 } = options;
    const sha = this.#shaOf(source);
    if (typeof sha !== "string") return sha.then(() => this.#script(source, keys, args, options));
    return this.transport.script({ sha, source: undefined, keys, args, weight }, lane).catch((thrown: unknown) => {
      if (!(thrown instanceof Refusal) || thrown.word !== "NOSCRIPT") throw thrown;
      return this.transport.script({ sha, source, keys, args, weight }, lane);
    });
  }

  /** A promise until it is known. */
  #shaOf(source: string): string | Promise<unknown> {
    let sha = this.#shas.get(source);
    if (!sha) {
      sha = sha1(source).then((found) => this.#shas.set(source, found));
      this.#shas.set(source, sha);
    }
    return sha;
  }

  /** Longer with each try, and by chance. Throws once the client is closed. */
  async backOff(tries: number): Promise<void> {
    const most = Math.min(retryWaitMs.first * 2 ** tries, retryWaitMs.most);
    await sleep(this.#ports.timers, most * (0.5 + this.#ports.random.next() / 2), this.#closing.signal);
  }
}

async function sha1(text: string): Promise<string> {
  const digest = await crypto.subtle.digest("SHA-1", new TextEncoder().encode(text));
  return Array.from(new Uint8Array(digest), (byte) => byte.toString(16).padStart(2, "0")).join("");
}
