/** One Redis server over TCP. Two connections, as long answers to reads must not stand before a lease's renewal; spares under load. */
import { Connection, type ConnectionOptions } from "./connection.ts";
import { closed } from "./failure.ts";
import { Spares } from "./spares.ts";
import { commandOf, type Lane, type Mark, type Reply, type ScriptCall, type Transport } from "./transport.ts";

export class TcpTransport implements Transport {
  readonly name = "Redis";
  readonly isOneServer = true;
  #options: ConnectionOptions;
  readonly #lanes: Map<Lane, Connection> = new Map();
  readonly #spares: Spares = new Spares();
  #closed = false;

  constructor(options: ConnectionOptions) {
    this.#options = options;
  }

  get isIdle(): boolean {
    return this.#spares.isIdle && [...this.#lanes.values()].every(({ isIdle }) => isIdle);
  }

  /** `isAsked`: as of a connection's `send`. */
  script(call: ScriptCall, lane: Lane, isAsked = false): Promise<Reply> {
    return this.#send(lane, commandOf(call), isAsked, call.weight);
  }

  async command(args: readonly string[]): Promise<readonly Reply[]> {
    return [await this.#send("writes", args, false)];
  }

  /** An address may come to lead elsewhere: a name is given to another server, or the server starts again empty. */
  recognize({ key, field, vouch }: Mark): void {
    this.#options = { ...this.#options, greet: async (ask) => vouch(await ask(["HGET", key, field])) };
  }

  async close(): Promise<void> {
    this.#closed = true;
    for (const connection of this.#lanes.values()) connection.end();
    this.#spares.end();
  }

  #send(lane: Lane, args: readonly string[], isAsked: boolean, weight?: number): Promise<Reply> {
    if (this.#closed) return Promise.reject(closed());
    const usual = lane === "unordered" ? "writes" : lane;
    let connection = this.#lanes.get(usual);
    if (!connection || connection.isOver) {
      connection = new Connection(this.#options);
      this.#lanes.set(usual, connection);
      // They lead where it did: else a call would find out of one after the other that the server is gone.
      if (usual === "writes") this.#spares.end();
    }
    if (lane === "unordered" && connection.isOpen) connection = this.#spares.beside(connection, this.#options);
    return connection.send(args, isAsked, weight);
  }
}
