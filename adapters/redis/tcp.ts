/** Redis over TCP by node-redis' own core. Two connections: long answers to reads must not stand before a lease's renewal. */
import { AgentmaticError, invalid } from "../../src/errors.ts";
import type { Ports } from "../../src/ports.ts";
import { isMoved } from "./failure.ts";
import { commandOf, type Lane, Refusal, type Reply, type ScriptCall, type Transport } from "./transport.ts";
import { Watch } from "./watch.ts";

type Driver = typeof import("@redis/client");

/** What a single server's client and a cluster's have in common. */
interface Connection {
  connect(): Promise<unknown>;
  send(key: string, args: readonly string[]): Promise<unknown>;
  destroy(): void;
}

interface Line {
  readonly driver: Driver;
  readonly connection: Connection;
  readonly watch: Watch;
}

export interface TcpOptions {
  readonly url: string;
  readonly cluster: boolean;
  /** Milliseconds without any answer, while some are waited for. */
  readonly timeoutMs: number;
  readonly ports: Ports;
}

const connectTimeoutMs = 3_000;

export class TcpTransport implements Transport {
  readonly name = "Redis";
  readonly #options: TcpOptions;
  readonly #lanes: Map<Lane, Promise<Line>> = new Map();
  #closed = false;

  constructor(options: TcpOptions) {
    this.#options = options;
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
    const { driver, connection, watch } = await opening;
    const settled = watch.begin();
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
    const { url, cluster, timeoutMs, ports } = this.#options;
    // Loaded only where it is used: most stores are others.
    const driver = await import("@redis/client");
    const connection = cluster ? clusterOf(driver, url) : serverOf(driver, url, onEnd);
    await this.#inTime(connection).catch((thrown: unknown) => {
      throw refusalOr(driver, thrown);
    });
    const watch = new Watch(ports.timers, timeoutMs, () => {
      // A silent server is not told from one that is gone: what waits here is issued again on another connection.
      ports.logger.log("warn", "Redis is silent: opening a new connection", { lane });
      onEnd();
      connection.destroy();
    });
    return { driver, connection, watch };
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
    send: (_key, args) => client.sendCommand(args),
    destroy: () => {
      if (client.isOpen) client.destroy();
    },
  };
}

function clusterOf(driver: Driver, url: string): Connection {
  const defaults = { ...settings, ...credentialsOf(url) };
  const rootNodes = [{ url }];
  const { RESP, commandOptions } = settings;
  const client = made(() =>
    driver.createCluster({ rootNodes, defaults, maxCommandRedirections: 4, RESP, commandOptions }),
  );
  client.on("error", () => {});
  return {
    connect: () => client.connect(),
    send: (key, args) => client.sendCommand(key === "" ? undefined : key, false, [...args]),
    destroy: () => {
      if (client.isOpen) client.destroy();
    },
  };
}

/** A `Refusal` where the server answered with an error. */
function refusalOr(driver: Driver, thrown: unknown): unknown {
  return thrown instanceof driver.ErrorReply ? new Refusal(thrown.message) : thrown;
}

/** Nothing is sent a second time by the client: which calls may be is decided in one place (client.ts). */
export const settings = {
  RESP: 2 as const,
  name: "agentmatic",
  disableOfflineQueue: true,
  maintNotifications: "disabled" as const,
  // The client would make a signal and a timer of five seconds for each call. One `Watch` does for all.
  commandOptions: { timeout: 0 },
  socket: { connectTimeout: connectTimeoutMs, reconnectStrategy: false as const, noDelay: true },
};

/** Nodes that the cluster names itself come without user and password. */
function credentialsOf(url: string): { username?: string; password?: string } {
  const { username, password } = new URL(url);
  return {
    ...(username === "" ? {} : { username: decodeURIComponent(username) }),
    ...(password === "" ? {} : { password: decodeURIComponent(password) }),
  };
}

function made<T>(make: () => T): T {
  try {
    return make();
  } catch {
    // The client's own error may repeat the URL, which may hold a password.
    throw invalid("url", "is not a Redis URL that the client can read");
  }
}
