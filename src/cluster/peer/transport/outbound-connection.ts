/** An outbound connection to one other member, which reconnects until it is closed. */
import { AgentmaticError } from "../../../errors.ts";
import { type Ports, sleep } from "../../../ports.ts";
import { type BackoffPolicy, backoffDelayMs } from "../../../util/backoff.ts";
import type { MemberId, Message } from "../../raft/types.ts";
import type { Hello, PeerDialer } from "../peer-protocol-types.ts";
import { Outbox, type OutboxOptions } from "./outbox.ts";

export interface OutboundConnectionOptions extends OutboxOptions {
  /** The ID of the remote member. */
  readonly id: MemberId;
  readonly address: string;
  readonly dial: PeerDialer;
  readonly ports: Ports;
  hello(): Hello;
  /** Called when the connection is lost or cannot be established. */
  onDisconnect(): void;
  /** Called with the remote member's rejection, or with undefined if it accepted the connection. */
  onHandshake(rejection: AgentmaticError | undefined): void;
}

/** The reconnect backoff. It is short, so that a restarted peer is reached before it is declared dead. */
const reconnectBackoff: BackoffPolicy = { initialMs: 25, maxMs: 1000 };

export class OutboundConnection {
  readonly #options: OutboundConnectionOptions;
  readonly #outbox: Outbox;
  readonly #closing = new AbortController();
  #backoff = new AbortController();
  #retries = 0;
  /** Aborts the current connection. */
  #connection = new AbortController();

  constructor(options: OutboundConnectionOptions) {
    this.#options = options;
    this.#outbox = new Outbox(options);
    void this.#run();
  }

  send(message: Message, isUrgent: boolean): void {
    this.#outbox.push(message, isUrgent);
  }

  /** Drops the connection and opens a new one. */
  reconnect(): void {
    this.#connection.abort();
  }

  /** Skips the backoff. Called when the remote member connects to this one, which shows that it is up. */
  skipBackoff(): void {
    this.#retries = 0;
    this.#backoff.abort();
  }

  close(): void {
    this.#closing.abort();
  }

  async #run(): Promise<void> {
    const { id, address, dial, ports, hello } = this.#options;
    const { signal } = this.#closing;
    while (!signal.aborted) {
      let peer: ReturnType<PeerDialer> | undefined;
      this.#connection = new AbortController();
      const connectionSignal = AbortSignal.any([signal, this.#connection.signal]);
      try {
        // Dial inside the `try`, so that an invalid address in the log cannot crash every member. Dial on every
        // attempt, because the address may resolve differently now.
        peer = dial(address);
        for await (const remoteId of peer.exchange(this.#outbox.frames(hello()), connectionSignal)) {
          if (remoteId !== id)
            throw new AgentmaticError(
              "Unavailable",
              `Expected member ${id} at ${address}, but member ${remoteId} responded. Check --peers and DNS.`,
            );
          this.#retries = 0;
          this.#options.onHandshake(undefined);
        }
      } catch (thrown) {
        this.#handleError(AgentmaticError.from(thrown));
      } finally {
        peer?.disconnect();
      }
      if (signal.aborted) break;
      this.#outbox.clear();
      this.#options.onDisconnect();
      this.#backoff = new AbortController();
      const waitMs = backoffDelayMs(reconnectBackoff, this.#retries++, ports.random);
      await sleep(ports.timers, waitMs, AbortSignal.any([signal, this.#backoff.signal])).catch(() => {});
    }
  }

  #handleError(error: AgentmaticError): void {
    const { address, ports, onHandshake } = this.#options;
    if (error.code === "FailedPrecondition" || error.code === "ResidencyViolation") onHandshake(error);
    else ports.logger.log("debug", "Connection to a peer failed; will retry", { address, error: error.message });
  }
}
