/** An etcd client that retries requests and fails over between the servers of a cluster. */
import { AgentmaticError, type ErrorCode } from "../../src/errors.ts";
import { type Ports, sleep } from "../../src/ports.ts";
import type { EtcdClient, Range, WatchEvent } from "../../src/server/rpc/etcd-client.ts";
import { type BackoffPolicy, backoffDelayMs } from "../../src/util/backoff.ts";
import { yieldToIo } from "../host/server/yield-to-io.ts";
import { connectToEtcd, type EtcdConnection } from "./connection.ts";
import type { EtcdOptions } from "./options.ts";

/**
 * The minimum timeout per attempt. A request to a leader that dies never gets a response, and etcd elects a new leader
 * in one to two seconds by default, so short attempts find it quickly.
 */
const minAttemptMs = 700;
/** The attempt timeout grows to this fraction of the elapsed time, so that a slow server eventually succeeds. */
const attemptTimeFraction = 0.5;
const retryBackoff: BackoffPolicy = { initialMs: 20, maxMs: 500, jitter: [0.5, 1.5] };

/** Errors from a server that is unreachable, leaderless or overloaded. */
const retryableCodes: readonly ErrorCode[] = ["Unavailable", "DeadlineExceeded", "Cancelled", "ResourceExhausted"];

type Call<Result> = (client: EtcdClient, signal: AbortSignal) => Promise<Result>;

interface Server {
  readonly connection: EtcdConnection;
  /** Aborts this server's watches on failover. */
  watching: AbortController;
}

export class FailoverClient {
  readonly #servers: readonly Server[];
  readonly #ports: Ports;
  readonly #login: { readonly user: string; readonly password: string } | undefined;
  readonly #closing: AbortController = new AbortController();
  readonly #onProblem: (problem: string | undefined) => void;
  #token: string | undefined;
  #serverIndex: number;

  /** `onProblem` receives the error when no server responds, and undefined on recovery. */
  constructor(options: EtcdOptions, ports: Ports, onProblem: (problem: string | undefined) => void) {
    const { endpoints, user, password = "", tls } = options;
    this.#ports = ports;
    this.#onProblem = onProblem;
    this.#login = user === undefined ? undefined : { user, password };
    this.#servers = endpoints.map((url) => {
      const connection = connectToEtcd(url, tls, () => this.#token);
      return { connection, watching: new AbortController() };
    });
    // Start at a random server to spread the load of processes that start together.
    this.#serverIndex = Math.floor(ports.random.next() * endpoints.length);
  }

  /**
   * Retries `call`, which must be idempotent, until it succeeds. Throws `Unavailable` after `timeoutMs`, in which case
   * the call may still have taken effect. Non-retryable errors are thrown immediately.
   */
  async request<Result>(timeoutMs: number, call: Call<Result>): Promise<Result> {
    const { clock, timers, random } = this.#ports;
    const startMs = clock.monotonicMs();
    let previousError: string | undefined;
    for (let tries = 1; ; tries++) {
      const server = this.#current;
      try {
        const spentMs = clock.monotonicMs() - startMs;
        const limitMs = Math.min(
          Math.max(minAttemptMs, spentMs * attemptTimeFraction),
          Math.max(1, timeoutMs - spentMs),
        );
        const result = await this.#attempt(server, limitMs, call);
        this.#onProblem(undefined);
        return result;
      } catch (thrown) {
        const error = this.#handleFailure(server, thrown);
        // Report a problem only after every server has failed, and one of them twice.
        if (tries > this.#servers.length) this.#onProblem(error.message);
        const pauseMs = backoffDelayMs(retryBackoff, tries - 1, random);
        if (clock.monotonicMs() - startMs + pauseMs >= timeoutMs) {
          // Include the previous error, because the last attempt may have failed only for lack of time.
          const more =
            previousError === undefined || previousError === error.message ? "" : `; previous error: ${previousError}`;
          throw new AgentmaticError("Unavailable", `Request failed on etcd: ${error.message}${more}`, { cause: error });
        }
        previousError = error.message;
        await sleep(timers, pauseMs, this.#closing.signal);
      }
    }
  }

  /** Streams changes from `revision` onward from the current server. Throws if the stream fails. */
  async *watch(range: Range, revision: number): AsyncGenerator<readonly WatchEvent[] | "forgotten", void, undefined> {
    const server = this.#current;
    try {
      yield* server.connection.client.watch(range, revision, server.watching.signal);
    } catch (thrown) {
      // A rejected watch does not reveal whether the token expired, so always authenticate again.
      this.#token = undefined;
      throw this.#handleFailure(server, thrown);
    }
  }

  close(): void {
    this.#closing.abort(new AgentmaticError("Unavailable", "The connection to etcd is closed."));
    for (const { watching, connection } of this.#servers) {
      watching.abort();
      connection.close();
    }
  }

  get #current(): Server {
    return this.#servers[this.#serverIndex % this.#servers.length]!;
  }

  async #attempt<Result>(server: Server, limitMs: number, call: Call<Result>): Promise<Result> {
    const limit = new AbortController();
    const { signal } = this.#closing;
    let isAnswered = false;
    const close = () => limit.abort(signal.reason);
    const cancel = this.#ports.timers.after(limitMs, async () => {
      // After a process pause, the response may be waiting in the socket. Let pending I/O run first.
      await yieldToIo();
      if (isAnswered) return;
      limit.abort(
        new AgentmaticError("Unavailable", `The etcd server did not respond within ${Math.round(limitMs)} ms`),
      );
      server.connection.check();
    });
    signal.addEventListener("abort", close, { once: true });
    if (signal.aborted) close();
    try {
      if (this.#login && this.#token === undefined) {
        const { user, password } = this.#login;
        this.#token = await server.connection.client.authenticate(user, password, limit.signal);
      }
      return await call(server.connection.client, limit.signal);
    } finally {
      isAnswered = true;
      cancel();
      signal.removeEventListener("abort", close);
    }
  }

  /** Fails over to the next server, unless a concurrent call already did. Rethrows non-retryable errors. */
  #handleFailure(server: Server, thrown: unknown): AgentmaticError {
    const error = AgentmaticError.from(thrown);
    if (this.#closing.signal.aborted) throw this.#closing.signal.reason;
    if (this.#login && isTokenExpired(error)) this.#token = undefined;
    else if (!AgentmaticError.is(error, ...retryableCodes)) throw error;
    else if (server === this.#current) {
      this.#serverIndex++;
      server.watching.abort(error);
      server.watching = new AbortController();
    }
    return error;
  }
}

/** etcd tokens expire after minutes of inactivity, on a server restart, and whenever etcd's users change. */
function isTokenExpired(error: AgentmaticError): boolean {
  return error.code === "Unauthenticated" || error.message.includes("revision of auth store is old");
}
