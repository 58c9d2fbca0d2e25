/** Runs Lua scripts and retries calls whose reply was lost. */

import { AgentmaticError } from "../../../src/errors.ts";
import { type Ports, sleep } from "../../../src/ports.ts";
import { type BackoffPolicy, backoffDelayMs } from "../../../src/util/backoff.ts";
import { closedError, isTransient, toSaverError } from "./errors.ts";
import { type Reply, ReplyError, type TrafficClass, type Transport } from "./transport-interface.ts";

/** With the delays below, the retries take about four seconds in total. */
const defaultMaxRetries = 8;
const retryBackoff: BackoffPolicy = { initialMs: 25, maxMs: 1_000 };
/** The limit on in-flight and queued calls. */
export const maxPendingCalls = 10_000;

export interface ScriptCallOptions {
  readonly trafficClass?: TrafficClass;
  /** The number of calls batched into this one. Defaults to 1. */
  readonly weight?: number;
  /** The retry limit for transient failures. Defaults to 8. */
  readonly maxRetries?: number;
  /** Called before each retry. The previous attempt may or may not have run. */
  readonly onLost?: () => void;
}

export class ScriptClient {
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
   * Runs a script, repeating the identical call if the reply is lost (P7), so every script must be idempotent. Rejects
   * only with `AgentmaticError`.
   */
  run(
    source: string,
    keys: readonly string[],
    args: readonly string[],
    options: ScriptCallOptions = {},
  ): Promise<Reply> {
    if (this.#calls >= maxPendingCalls) {
      const message = `${maxPendingCalls} calls are already waiting for ${this.transport.name}. Retry later or reduce concurrency.`;
      return Promise.reject(new AgentmaticError("ResourceExhausted", message, { retryAfterMs: 100 }));
    }
    return this.#withRetries(() => this.#script(source, keys, args, options), options);
  }

  /**
   * Sends a plain command with retries. Returns one reply per primary, or none if the command is unknown or forbidden.
   */
  async command(args: readonly string[], options: ScriptCallOptions = {}): Promise<readonly Reply[]> {
    try {
      return await this.#withRetries(() => this.transport.command(args), options);
    } catch (error) {
      const ignoredCodes: readonly unknown[] = ["NOPERM", "ERR"];
      if (AgentmaticError.is(error) && ignoredCodes.includes(error.details.redis)) return [];
      throw error;
    }
  }

  async close(): Promise<void> {
    if (this.#closing.signal.aborted) return;
    this.#closing.abort(closedError());
    await this.transport.close();
  }

  async #withRetries<T>(call: () => Promise<T>, options: ScriptCallOptions): Promise<T> {
    const { maxRetries = defaultMaxRetries, weight = 1 } = options;
    this.#calls += weight;
    try {
      for (let retries = 0; ; retries++) {
        if (this.#closing.signal.aborted) throw this.#closing.signal.reason;
        try {
          return await call();
        } catch (thrown) {
          if (!isTransient(thrown) || retries >= maxRetries) throw toSaverError(this.transport.name, thrown);
          options.onLost?.();
          await this.backOff(retries);
        }
      }
    } finally {
      this.#calls -= weight;
    }
  }

  /** Tries EVALSHA, and falls back to EVAL if the server has not cached the script. */
  #script(
    source: string,
    keys: readonly string[],
    args: readonly string[],
    options: ScriptCallOptions,
  ): Promise<Reply> {
    const { trafficClass = "writes", weight = 1 } = options;
    const sha = this.#shaOf(source);
    if (typeof sha !== "string") return sha.then(() => this.#script(source, keys, args, options));
    return this.transport
      .script({ sha, source: undefined, keys, args, weight }, trafficClass)
      .catch((thrown: unknown) => {
        if (!(thrown instanceof ReplyError) || thrown.prefix !== "NOSCRIPT") throw thrown;
        return this.transport.script({ sha, source, keys, args, weight }, trafficClass);
      });
  }

  /** Returns the script's SHA-1, or a promise while it is still being computed. */
  #shaOf(source: string): string | Promise<unknown> {
    let sha = this.#shas.get(source);
    if (!sha) {
      sha = sha1(source).then((found) => this.#shas.set(source, found));
      this.#shas.set(source, sha);
    }
    return sha;
  }

  /** Waits with exponential backoff and jitter. Throws if the client is closed. */
  async backOff(tries: number): Promise<void> {
    await sleep(this.#ports.timers, backoffDelayMs(retryBackoff, tries, this.#ports.random), this.#closing.signal);
  }
}

async function sha1(text: string): Promise<string> {
  const digest = await crypto.subtle.digest("SHA-1", new TextEncoder().encode(text));
  return Array.from(new Uint8Array(digest), (byte) => byte.toString(16).padStart(2, "0")).join("");
}
