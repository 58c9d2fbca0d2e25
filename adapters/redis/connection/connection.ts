/** A single node-redis connection. It never reconnects; the transport replaces it after a failure. */

import { isIP } from "node:net";
import { invalid } from "../../../src/errors.ts";
import type { Ports } from "../../../src/ports.ts";
import { allowOwnHost } from "../../../src/run/residency/outbound/own-hosts.ts";
import { socketUrl } from "../../../src/run/residency/outbound/socket-url.ts";
import { connectionError, isFailover } from "./errors.ts";
import { ReplyWatchdog } from "./reply-watchdog.ts";
import { type Reply, ReplyError } from "./transport-interface.ts";

type Driver = typeof import("@redis/client");

interface DriverClient {
  readonly isOpen: boolean;
  connect(): Promise<unknown>;
  sendCommand(args: readonly string[]): Promise<unknown>;
  subscribe(channel: string, listener: (message: string) => void): Promise<void>;
  on(event: "error", listener: (thrown: unknown) => void): unknown;
  destroy(): void;
  ref(): void;
  unref(): void;
}

export interface RedisAddress {
  readonly host: string;
  readonly port: number;
}

export interface RedisConnectionOptions {
  readonly url: string;
  /** Overrides the URL's host and port. The URL's credentials and scheme still apply. */
  readonly address?: RedisAddress | undefined;
  /** How long the server may stay silent while replies are pending. */
  readonly timeoutMs: number;
  readonly ports: Ports;
  /** Runs before the first call and throws if this is not the expected server. */
  readonly handshake?: (sendCommand: (args: readonly string[]) => Promise<Reply>) => Promise<void>;
}

const connectTimeoutMs = 3_000;
const defaultPort = 6379;

/** Stops node-redis from resending commands, so that `ScriptClient` alone decides what is retried. */
export const driverOptions = {
  RESP: 2 as const,
  name: "agentmatic",
  disableOfflineQueue: true,
  maintNotifications: "disabled" as const,
  // By default node-redis creates a signal and a timer per command. One `ReplyWatchdog` per connection is cheaper.
  commandOptions: { timeout: 0 },
};

export function addressOf(url: string): RedisAddress {
  const { hostname, port } = new URL(url);
  return { host: hostname.replace(/^\[(.*)\]$/, "$1"), port: port === "" ? defaultPort : Number(port) };
}

export class RedisConnection {
  readonly #options: RedisConnectionOptions;
  readonly #watchdog: ReplyWatchdog;
  /** Aborts a socket that is still connecting, which node-redis's `destroy` does not do. */
  readonly #ending: AbortController = new AbortController();
  readonly #opening: Promise<void>;
  #driver: Driver | undefined;
  #client: DriverClient | undefined;
  #calls = 0;
  #isOpen = false;

  constructor(options: RedisConnectionOptions) {
    this.#options = options;
    this.#watchdog = new ReplyWatchdog(options.ports.timers, options.timeoutMs, () => this.#onTimeout());
    this.#opening = this.#openWithTimeout();
    // Set the flag in the same tick that resumes the waiting calls. Any earlier, and a new call could overtake them.
    const opened = () => {
      this.#isOpen = !this.isClosed;
      this.#unrefIfIdle();
    };
    this.#opening.then(opened, (thrown: unknown) => this.end(thrown));
  }

  /** True if the connection is verified and not closed, so a call is sent immediately. */
  get isOpen(): boolean {
    return this.#isOpen;
  }

  /** The number of calls that await a reply, counting each call in a batch. */
  get calls(): number {
    return this.#calls;
  }

  get isClosed(): boolean {
    return this.#ending.signal.aborted;
  }

  get isIdle(): boolean {
    return this.#calls === 0;
  }

  /** Sends a command; see `Transport` for errors. Set `asking` when following a cluster `ASK` redirect. */
  async send(args: readonly string[], asking = false, weight = 1): Promise<Reply> {
    if (this.isIdle) this.#client?.ref();
    this.#calls += weight;
    let settled: (() => void) | undefined;
    try {
      if (!this.#isOpen) {
        await this.#opening;
        this.#ending.signal.throwIfAborted();
      }
      settled = this.#watchdog.begin();
      // ASKING applies only to the next command, so do not await it. If it fails, that command fails too.
      if (asking) this.#client!.sendCommand(["ASKING"]).catch(() => {});
      return (await this.#client!.sendCommand(args)) as Reply;
    } catch (rejection) {
      const thrown = this.#normalizeError(rejection);
      // Close the connection, since a new one may reach the current primary.
      if (!(thrown instanceof ReplyError) || isFailover(thrown)) this.end();
      throw thrown;
    } finally {
      this.#calls -= weight;
      this.#unrefIfIdle();
      settled?.();
    }
  }

  /** Dedicates the connection to a channel. It is closed if that fails, as under an ACL without channels. */
  async subscribe(channel: string, onMessage: (message: string) => void, onClose: () => void): Promise<void> {
    this.#ending.signal.addEventListener("abort", onClose);
    await this.#opening;
    await this.#client!.subscribe(channel, onMessage).catch((thrown: unknown) => {
      this.end(thrown);
      throw thrown;
    });
  }

  /** Closes the connection immediately and rejects pending calls. */
  end(reason: unknown = connectionError("CONNECTION_CLOSED")): void {
    if (this.isClosed) return;
    this.#isOpen = false;
    this.#watchdog.close();
    if (this.#client?.isOpen) this.#client.destroy();
    this.#ending.abort(reason);
  }

  /** An idle connection does not keep the process alive. */
  #unrefIfIdle(): void {
    if (this.isIdle) this.#client?.unref();
  }

  /** Limits the whole handshake, because a frozen server accepts connections but never responds. */
  #openWithTimeout(): Promise<void> {
    const { timeoutMs, ports } = this.#options;
    const { signal } = this.#ending;
    const cancel = ports.timers.after(connectTimeoutMs + timeoutMs, () => this.#onTimeout());
    return new Promise<void>((resolve, reject) => {
      signal.addEventListener("abort", () => reject(signal.reason));
      this.#open().then(resolve, reject);
    }).finally(cancel);
  }

  async #open(): Promise<void> {
    // Imported lazily so that users of other stores do not load it.
    const driver = await import("@redis/client");
    const { signal } = this.#ending;
    signal.throwIfAborted();
    const client = createDriverClient(driver, this.#options, signal);
    this.#driver = driver;
    this.#client = client;
    client.on("error", (thrown) => this.end(thrown));
    await client.connect();
    const rethrow = (rejection: unknown) => Promise.reject(this.#normalizeError(rejection));
    await this.#options.handshake?.((args) => client.sendCommand(args).catch(rethrow) as Promise<Reply>);
  }

  /** Converts a node-redis error reply to `ReplyError`. */
  #normalizeError(rejection: unknown): unknown {
    return this.#driver && rejection instanceof this.#driver.ErrorReply ? new ReplyError(rejection.message) : rejection;
  }

  /** A silent server cannot be distinguished from a dead one, so pending calls are retried on a new connection. */
  #onTimeout(): void {
    const { url, address = addressOf(url), ports } = this.#options;
    ports.logger.log("warn", "Redis is not responding; opening a new connection", {
      host: address.host,
      port: address.port,
    });
    this.end(connectionError("TIMEOUT"));
  }
}

function createDriverClient(
  driver: Driver,
  { url, address }: RedisConnectionOptions,
  signal: AbortSignal,
): DriverClient {
  // `createClient` builds a class with all commands for each URL, which takes longer than connecting.
  const create = driver.RedisClient.factory({ RESP: driverOptions.RESP });
  try {
    const { host, port } = address ?? addressOf(url);
    allowOwnHost(socketUrl(host, port));
    const plain = { host, port, signal, connectTimeout: connectTimeoutMs, reconnectStrategy: false as const };
    // Hosted services route by TLS server name, which must not be an IP address (RFC 6066, section 3).
    const sni = isIP(host) === 0 ? { servername: host } : {};
    const socket = url.startsWith("rediss:") ? { ...plain, ...sni, tls: true as const } : plain;
    return create({ ...driver.RedisClient.parseURL(url), ...driverOptions, socket });
  } catch {
    // Drop the original error: it may quote the URL, including its password.
    throw invalid("url", 'is not a valid Redis URL; expected "redis://user:password@host:6379/0"');
  }
}
