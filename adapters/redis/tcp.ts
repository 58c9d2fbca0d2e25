/** Redis over TCP by node-redis' own core. Two connections: long answers to reads must not stand before a lease's renewal. */
import { AgentmaticError } from "../../src/errors.ts";
import type { Ports } from "../../src/ports.ts";
import { Cluster } from "./cluster.ts";
import { type Connection, connectTimeoutMs, type Driver, made, settings } from "./connection.ts";
import { isMoved } from "./failure.ts";
import { commandOf, type Lane, Refusal, type Reply, type ScriptCall, type Transport } from "./transport.ts";
import { Watch } from "./watch.ts";

interface Line {
  readonly driver: Driver;
  readonly connection: Connection;
  /** One for each server: answers of a cluster's other nodes say nothing of a silent one. */
  readonly watchOf: (node: string) => Watch;
}

export interface TcpOptions {
  readonly url: string;
  readonly cluster: boolean;
  /** Milliseconds without any answer, while some are waited for. */
  readonly timeoutMs: number;
  readonly ports: Ports;
}

export class TcpTransport implements Transport {
  readonly name = "Redis";
  readonly #options: TcpOptions;
  readonly #lanes: Map<Lane, Promise<Line>> = new Map();
  readonly #cluster: Cluster | undefined;
  #closed = false;

  constructor(options: TcpOptions) {
    this.#options = options;
    this.#cluster = options.cluster ? new Cluster(options.url) : undefined;
  }

  script(call: ScriptCall, lane: Lane): Promise<Reply> {
    return this.#send(lane, call.keys[0] ?? "", commandOf(call));
  }

  command(args: readonly string[]): Promise<Reply> {
    return this.#send("writes", "", args);
  }

  async close(): Promise<void> {
    this.#closed = true;
    for (const opening of this.#lanes.values()) {
      const line = await opening.catch(() => undefined);
      line?.connection.destroy();
    }
    this.#lanes.clear();
  }

  async #send(lane: Lane, key: string, args: readonly string[]): Promise<Reply> {
    const opening = this.#open(lane);
    const { driver, connection, watchOf } = await opening;
    const settled = watchOf(connection.nodeOf(key)).begin();
    try {
      return (await connection.send(key, args)) as Reply;
    } catch (rejection) {
      const thrown = refusalOr(driver, rejection);
      // Another connection may lead to the server that takes writes now.
      if (!(thrown instanceof Refusal) || isMoved(thrown)) this.#drop(lane, opening, connection);
      throw thrown;
    } finally {
      settled();
    }
  }

  #open(lane: Lane): Promise<Line> {
    if (this.#closed) return Promise.reject(new AgentmaticError("FailedPrecondition", "the Redis saver is closed"));
    const known = this.#lanes.get(lane);
    if (known) return known;
    const opening = this.#connect(lane, () => this.#forget(lane, opening));
    this.#lanes.set(lane, opening);
    opening.catch(() => this.#forget(lane, opening));
    return opening;
  }

  async #connect(lane: Lane, onEnd: () => void): Promise<Line> {
    const { url, timeoutMs, ports } = this.#options;
    // Loaded only where it is used: most stores are others.
    const driver = await import("@redis/client");
    const connection = await this.#first(driver, this.#cluster?.ways(driver) ?? [() => serverOf(driver, url, onEnd)]);
    const onSilent = () => {
      // A silent server is not told from one that is gone: what waits here is issued again on another connection.
      ports.logger.log("warn", "Redis is silent: opening a new connection", { lane });
      onEnd();
      connection.destroy();
    };
    const watches = new Map<string, Watch>();
    const watchOf = (node: string) => {
      if (!watches.has(node)) watches.set(node, new Watch(ports.timers, timeoutMs, onSilent));
      return watches.get(node)!;
    };
    return { driver, connection, watchOf };
  }

  /** The first that connects. Throws what the first of all has thrown. */
  async #first(driver: Driver, ways: readonly (() => Connection)[]): Promise<Connection> {
    let failure: unknown;
    for (const way of ways) {
      const connection = way();
      try {
        await this.#inTime(connection);
        return connection;
      } catch (thrown) {
        failure ??= refusalOr(driver, thrown);
        if (this.#closed) break;
      }
    }
    throw failure;
  }

  /** A server that is frozen still accepts connections, and then says nothing. */
  async #inTime(connection: Connection): Promise<void> {
    const { timeoutMs, ports } = this.#options;
    await new Promise<void>((resolve, reject) => {
      const cancel = ports.timers.after(connectTimeoutMs + timeoutMs, () => {
        connection.destroy();
        reject(Object.assign(new Error("no connection in time"), { code: "TIMEOUT" }));
      });
      connection
        .connect()
        .finally(cancel)
        .then(() => resolve(), reject);
    });
  }

  #drop(lane: Lane, opening: Promise<Line>, connection: Connection): void {
    this.#forget(lane, opening);
    connection.destroy();
  }

  #forget(lane: Lane, opening: Promise<Line>): void {
    if (this.#lanes.get(lane) === opening) this.#lanes.delete(lane);
  }
}

function serverOf(driver: Driver, url: string, onEnd: () => void): Connection {
  // Not `createClient`: it builds a class of all commands anew for each URL, which takes longer than to connect.
  const create = driver.RedisClient.factory({ RESP: settings.RESP });
  const client = made(() => create({ url, ...settings }));
  client.on("error", onEnd);
  return {
    connect: () => client.connect(),
    nodeOf: () => "",
    send: (_key, args) => client.sendCommand(args),
    destroy: () => {
      if (client.isOpen) client.destroy();
    },
  };
}

/** A `Refusal` where the server answered with an error. */
function refusalOr(driver: Driver, thrown: unknown): unknown {
  return thrown instanceof driver.ErrorReply ? new Refusal(thrown.message) : thrown;
}
