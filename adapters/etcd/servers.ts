/** The members of the etcd cluster: one is asked, and the next one where that does not answer. */
import { AgentmaticError, type ErrorCode } from "../../src/errors.ts";
import { type Ports, sleep } from "../../src/ports.ts";
import type { EtcdClient, Range, Told } from "../../src/rpc/etcd-client.ts";
import { turn } from "../_shared/turn.ts";
import { type Connection, connectTo } from "./connection.ts";
import type { EtcdOptions } from "./options.ts";

/**
 * One try. What went to a leader that then died is never answered, and another one is elected one to two seconds later at
 * etcd's defaults: asking again every now and then finds it soon.
 */
const tryMsMin = 700;
/** Of the time spent so far: a server that is only slow must get done with a try some day. */
const tryPart = 0.5;
const pauseFirstMs = 20;
const pauseMsMax = 500;

/** What another try may change: a server that is gone, without a leader, or busy. */
const passing: readonly ErrorCode[] = ["Unavailable", "DeadlineExceeded", "Cancelled", "ResourceExhausted"];

type Call<Answer> = (client: EtcdClient, signal: AbortSignal) => Promise<Answer>;

interface Server {
  readonly connection: Connection;
  /** Ends when another server is asked in its place. */
  watching: AbortController;
}

export class Servers {
  readonly #servers: readonly Server[];
  readonly #ports: Ports;
  readonly #login: { readonly user: string; readonly password: string } | undefined;
  readonly #closing: AbortController = new AbortController();
  readonly #onProblem: (problem: string | undefined) => void;
  #token: string | undefined;
  #turn: number;

  /** `onProblem` hears why none of them answers, and that one does again. */
  constructor(options: EtcdOptions, ports: Ports, onProblem: (problem: string | undefined) => void) {
    const { endpoints, user, password = "", tls } = options;
    this.#ports = ports;
    this.#onProblem = onProblem;
    this.#login = user === undefined ? undefined : { user, password };
    this.#servers = endpoints.map((url) => {
      const connection = connectTo(url, tls, ports.timers, () => this.#token);
      return { connection, watching: new AbortController() };
    });
    // Processes that are started together spread over the members.
    this.#turn = Math.floor(ports.random.next() * endpoints.length);
  }

  /**
   * Makes the call again until it is answered, so that it must do no harm twice. Throws `Unavailable` after `patienceMs`:
   * it may have taken effect all the same. Throws at once what another try would not change.
   */
  async ask<Answer>(patienceMs: number, call: Call<Answer>): Promise<Answer> {
    const { clock, timers, random } = this.#ports;
    const startMs = clock.monotonicMs();
    let before: string | undefined;
    for (let tries = 1; ; tries++) {
      const server = this.#current;
      try {
        const spentMs = clock.monotonicMs() - startMs;
        const limitMs = Math.min(Math.max(tryMsMin, spentMs * tryPart), Math.max(1, patienceMs - spentMs));
        const answer = await this.#try(server, limitMs, call);
        this.#onProblem(undefined);
        return answer;
      } catch (thrown) {
        const error = this.#failed(server, thrown);
        // Each was asked, and one of them twice.
        if (tries > this.#servers.length) this.#onProblem(error.message);
        const pauseMs = Math.min(pauseMsMax, pauseFirstMs * 2 ** (tries - 1)) * (0.5 + random.next());
        if (clock.monotonicMs() - startMs + pauseMs >= patienceMs) {
          // The last try may have had next to no time, and then says nothing of what is wrong.
          const more = before === undefined || before === error.message ? "" : `; before that: ${before}`;
          throw new AgentmaticError("Unavailable", `etcd: ${error.message}${more}`, { cause: error });
        }
        before = error.message;
        await sleep(timers, pauseMs, this.#closing.signal);
      }
    }
  }

  /** What is written from a revision on, as one of them tells it; ends with an error like any stream. */
  async *watch(range: Range, revision: number): AsyncGenerator<readonly Told[] | "forgotten", void, undefined> {
    const server = this.#current;
    try {
      yield* server.connection.client.watch(range, revision, server.watching.signal);
    } catch (thrown) {
      // A watch is refused without saying that it is the token which is too old.
      this.#token = undefined;
      throw this.#failed(server, thrown);
    }
  }

  close(): void {
    this.#closing.abort(new AgentmaticError("Unavailable", "the connection to etcd is closed"));
    for (const { watching, connection } of this.#servers) {
      watching.abort();
      connection.close();
    }
  }

  get #current(): Server {
    return this.#servers[this.#turn % this.#servers.length]!;
  }

  async #try<Answer>(server: Server, limitMs: number, call: Call<Answer>): Promise<Answer> {
    const limit = new AbortController();
    const { signal } = this.#closing;
    let isAnswered = false;
    const close = () => limit.abort(signal.reason);
    const cancel = this.#ports.timers.after(limitMs, async () => {
      // After a pause of this process the answer may be there, and nobody has looked yet.
      await turn();
      if (isAnswered) return;
      limit.abort(new AgentmaticError("Unavailable", `no answer within ${Math.round(limitMs)} ms`));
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

  /** Turns to the next one, unless another call has done so. Throws what trying again does not help. */
  #failed(server: Server, thrown: unknown): AgentmaticError {
    const error = AgentmaticError.from(thrown);
    if (this.#closing.signal.aborted) throw this.#closing.signal.reason;
    if (this.#login && isOldLogin(error)) this.#token = undefined;
    else if (!AgentmaticError.is(error, ...passing)) throw error;
    else if (server === this.#current) {
      this.#turn++;
      server.watching.abort(error);
      server.watching = new AbortController();
    }
    return error;
  }
}

/** Tokens end after minutes without use, with their server, and with every change of etcd's users. */
function isOldLogin(error: AgentmaticError): boolean {
  return error.code === "Unauthenticated" || error.message.includes("revision of auth store is old");
}
