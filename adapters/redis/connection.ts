/** One connection to one server, by node-redis' own core. It is never made again: who needs another makes a new one. */
import { isIP } from "node:net";
import { invalid } from "../../src/errors.ts";
import type { Ports } from "../../src/ports.ts";
import { isMoved } from "./failure.ts";
import { Refusal, type Reply } from "./transport.ts";
import { Watch } from "./watch.ts";

type Driver = typeof import("@redis/client");

interface DriverClient {
  readonly isOpen: boolean;
  connect(): Promise<unknown>;
  sendCommand(args: readonly string[]): Promise<unknown>;
  on(event: "error", listener: (thrown: unknown) => void): unknown;
  destroy(): void;
}

export interface Address {
  readonly host: string;
  readonly port: number;
}

export interface ConnectionOptions {
  readonly url: string;
  /** In the place of the URL's, whose user, password and scheme hold there too. */
  readonly address?: Address | undefined;
  /** Milliseconds without any answer, while some are waited for. */
  readonly timeoutMs: number;
  readonly ports: Ports;
  /** Before any call: throws where this is not the server that was meant. */
  readonly greet?: (ask: (args: readonly string[]) => Promise<Reply>) => Promise<void>;
}

const connectTimeoutMs = 3_000;
const defaultPort = 6379;

/** Nothing is sent a second time by the client: which calls may be is decided in one place (client.ts). */
export const settings = {
  RESP: 2 as const,
  name: "agentmatic",
  disableOfflineQueue: true,
  maintNotifications: "disabled" as const,
  // The client would make a signal and a timer of five seconds for each call. A `Watch` does for all of a server's.
  commandOptions: { timeout: 0 },
};

export function addressOf(url: string): Address {
  const { hostname, port } = new URL(url);
  return { host: hostname.replace(/^\[(.*)\]$/, "$1"), port: port === "" ? defaultPort : Number(port) };
}

export class Connection {
  readonly #options: ConnectionOptions;
  readonly #watch: Watch;
  /** The client's own `destroy` does not reach a socket that is still being dialled. */
  readonly #ending: AbortController = new AbortController();
  readonly #opening: Promise<void>;
  #driver: Driver | undefined;
  #client: DriverClient | undefined;
  #calls = 0;
  #isOpen = false;

  constructor(options: ConnectionOptions) {
    this.#options = options;
    this.#watch = new Watch(options.ports.timers, options.timeoutMs, () => this.#giveUp());
    this.#opening = this.#openInTime();
    // Together with the calls that wait for it, and no sooner: a later one would pass them.
    const opened = () => {
      this.#isOpen = !this.isOver;
    };
    this.#opening.then(opened, (thrown: unknown) => this.end(thrown));
  }

  /** It has been greeted, and has not ended: a call goes out at once. */
  get isOpen(): boolean {
    return this.#isOpen;
  }

  /** Those that are not answered yet, each by its weight. */
  get calls(): number {
    return this.#calls;
  }

  get isOver(): boolean {
    return this.#ending.signal.aborted;
  }

  get isIdle(): boolean {
    return this.#calls === 0;
  }

  /** Rejects as a `Transport` does. `isAsked`: another node of a cluster has answered `ASK`, and named this one. */
  async send(args: readonly string[], isAsked = false, weight = 1): Promise<Reply> {
    this.#calls += weight;
    let settled: (() => void) | undefined;
    try {
      if (!this.#isOpen) {
        await this.#opening;
        this.#ending.signal.throwIfAborted();
      }
      settled = this.#watch.begin();
      // It holds for the next command only: nothing may come between. Where it is refused, that one is as well.
      if (isAsked) this.#client!.sendCommand(["ASKING"]).catch(() => {});
      return (await this.#client!.sendCommand(args)) as Reply;
    } catch (rejection) {
      const thrown = this.#named(rejection);
      // Another connection may lead to the server that takes writes now.
      if (!(thrown instanceof Refusal) || isMoved(thrown)) this.end();
      throw thrown;
    } finally {
      this.#calls -= weight;
      settled?.();
    }
  }

  /** At once. The answers that are waited for are lost. */
  end(reason: unknown = lost("CONNECTION_CLOSED")): void {
    if (this.isOver) return;
    this.#isOpen = false;
    this.#watch.close();
    if (this.#client?.isOpen) this.#client.destroy();
    this.#ending.abort(reason);
  }

  /** A server that is frozen still accepts connections, and then says nothing. */
  #openInTime(): Promise<void> {
    const { timeoutMs, ports } = this.#options;
    const { signal } = this.#ending;
    const cancel = ports.timers.after(connectTimeoutMs + timeoutMs, () => this.#giveUp());
    return new Promise<void>((resolve, reject) => {
      signal.addEventListener("abort", () => reject(signal.reason));
      this.#open().then(resolve, reject);
    }).finally(cancel);
  }

  async #open(): Promise<void> {
    // Loaded only where it is used: most stores are others.
    const driver = await import("@redis/client");
    const { signal } = this.#ending;
    signal.throwIfAborted();
    const client = clientOf(driver, this.#options, signal);
    this.#driver = driver;
    this.#client = client;
    client.on("error", (thrown) => this.end(thrown));
    await client.connect();
    const refuse = (rejection: unknown) => Promise.reject(this.#named(rejection));
    await this.#options.greet?.((args) => client.sendCommand(args).catch(refuse) as Promise<Reply>);
  }

  /** The server's own no becomes a `Refusal`. */
  #named(rejection: unknown): unknown {
    return this.#driver && rejection instanceof this.#driver.ErrorReply ? new Refusal(rejection.message) : rejection;
  }

  /** A silent server is not told from one that is gone: what waits here is issued again on another connection. */
  #giveUp(): void {
    const { url, address = addressOf(url), ports } = this.#options;
    ports.logger.log("warn", "Redis is silent: opening a new connection", { host: address.host, port: address.port });
    this.end(lost("TIMEOUT"));
  }
}

function clientOf(driver: Driver, { url, address }: ConnectionOptions, signal: AbortSignal): DriverClient {
  // Not `createClient`: it builds a class of all commands anew for each URL, which takes longer than to connect.
  const create = driver.RedisClient.factory({ RESP: settings.RESP });
  try {
    const { host, port } = address ?? addressOf(url);
    const plain = { host, port, signal, connectTimeout: connectTimeoutMs, reconnectStrategy: false as const };
    // Services that share an address tell their customers apart by the name (RFC 6066, section 3), which is never an address.
    const named = isIP(host) === 0 ? { servername: host } : {};
    const socket = url.startsWith("rediss:") ? { ...plain, ...named, tls: true as const } : plain;
    return create({ ...driver.RedisClient.parseURL(url), ...settings, socket });
  } catch {
    // The client's own error may repeat the URL, which may hold a password.
    throw invalid("url", "is not a Redis URL that the client can read");
  }
}

/** Why an answer is lost: `code` is all of it that callers of the saver are told. */
export function lost(code: string): Error {
  return Object.assign(new Error(code), { code });
}
