/** One Redis server over TCP. Two connections: long answers to reads must not stand before a lease's renewal. */
import { Connection, type ConnectionOptions } from "./connection.ts";
import { closed } from "./failure.ts";
import { commandOf, type Lane, type Mark, type Reply, type ScriptCall, type Transport } from "./transport.ts";

export class TcpTransport implements Transport {
  readonly name = "Redis";
  #options: ConnectionOptions;
  readonly #lanes: Map<Lane, Connection> = new Map();
  #closed = false;

  constructor(options: ConnectionOptions) {
    this.#options = options;
  }

  get isIdle(): boolean {
    return [...this.#lanes.values()].every(({ isIdle }) => isIdle);
  }

  /** `isAsked`: as of a connection's `send`. */
  script(call: ScriptCall, lane: Lane, isAsked = false): Promise<Reply> {
    return this.#send(lane, commandOf(call), isAsked);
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
  }

  #send(lane: Lane, args: readonly string[], isAsked: boolean): Promise<Reply> {
    if (this.#closed) return Promise.reject(closed());
    let connection = this.#lanes.get(lane);
    if (!connection || connection.isOver) {
      connection = new Connection(this.#options);
      this.#lanes.set(lane, connection);
    }
    return connection.send(args, isAsked);
  }
}
