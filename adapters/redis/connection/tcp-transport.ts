/**
 * Connects to one Redis server over TCP. Reads have their own connection so that large replies cannot delay lease
 * renewals.
 */
import type { NotificationChannel } from "../../../src/storage/checkpoint/thread-notifier.ts";
import { RedisConnection, type RedisConnectionOptions } from "./connection.ts";
import { closedError } from "./errors.ts";
import { notificationChannel } from "./notification-channel.ts";
import { OverflowPool } from "./overflow-pool.ts";
import type { IdentityCheck, Reply, ScriptCall, TrafficClass, Transport } from "./transport-interface.ts";

export class TcpTransport implements Transport {
  readonly name = "Redis";
  readonly isOneServer = true;
  #options: RedisConnectionOptions;
  readonly #connections: Map<TrafficClass, RedisConnection> = new Map();
  readonly #overflow: OverflowPool = new OverflowPool();
  #closed = false;

  constructor(options: RedisConnectionOptions) {
    this.#options = options;
  }

  get isIdle(): boolean {
    return this.#overflow.isIdle && [...this.#connections.values()].every(({ isIdle }) => isIdle);
  }

  /** Set `asking` when following a cluster `ASK` redirect. */
  script(call: ScriptCall, trafficClass: TrafficClass, asking = false): Promise<Reply> {
    return this.#send(trafficClass, commandOf(call), asking, call.weight);
  }

  async command(args: readonly string[]): Promise<readonly Reply[]> {
    return [await this.#send("writes", args, false)];
  }

  /** Verifies the store ID on each new connection, because DNS may change or the server may restart empty. */
  setIdentityCheck({ key, field, verify }: IdentityCheck): void {
    this.#options = {
      ...this.#options,
      handshake: async (sendCommand) => verify(await sendCommand(["HGET", key, field])),
    };
  }

  notificationChannel(name: string): NotificationChannel {
    return notificationChannel(this, name, this.#options);
  }

  async close(): Promise<void> {
    this.#closed = true;
    for (const connection of this.#connections.values()) connection.end();
    this.#overflow.end();
  }

  #send(trafficClass: TrafficClass, args: readonly string[], asking: boolean, weight?: number): Promise<Reply> {
    if (this.#closed) return Promise.reject(closedError());
    const baseClass = trafficClass === "unordered" ? "writes" : trafficClass;
    let connection = this.#connections.get(baseClass);
    if (!connection || connection.isClosed) {
      connection = new RedisConnection(this.#options);
      this.#connections.set(baseClass, connection);
      // The extra connections go to the same failed server. Close them so that retries do not fail on each in turn.
      if (baseClass === "writes") this.#overflow.end();
    }
    if (trafficClass === "unordered" && connection.isOpen) connection = this.#overflow.pick(connection, this.#options);
    return connection.send(args, asking, weight);
  }
}

/** Builds an EVAL command if the call includes the script's text, and an EVALSHA command otherwise. */
function commandOf({ sha, source, keys, args }: ScriptCall): string[] {
  const head = source === undefined ? ["EVALSHA", sha] : ["EVAL", source];
  return [...head, String(keys.length), ...keys, ...args];
}
