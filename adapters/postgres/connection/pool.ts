/**
 * A pool of connections to the primary. Each connection is verified before it is used, which takes two round trips.
 *
 * The driver's own pool has no hook for that. In version 3.4.9 it also selected standbys, stuck on unresponsive hosts, and could give
 * queries each other's results after an encoding error.
 */
import type { Sql } from "postgres";
import type { Ports } from "../../../src/ports.ts";
import { nameRow } from "../sql/rows.ts";
import { connectionError, isConnectionError, mayBeTlsRejection } from "./errors.ts";
import type { SocketSettings } from "./open-socket.ts";
import { Session } from "./single-connection-session.ts";
import type { HostPort } from "./url.ts";

export interface PoolOptions {
  readonly settings: SocketSettings;
  readonly hosts: readonly HostPort[];
  /** The time limit for connecting to one host and verifying it. */
  readonly openTimeoutMs: number;
  readonly ports: Ports;
  /** Throws if the connection reaches the wrong store. */
  readonly verifyStore: (sql: Sql) => Promise<void>;
}

const serverRoleQuery =
  "SELECT pg_is_in_recovery(), current_setting('transaction_read_only') = 'on', current_setting('enable_seqscan') = 'off'";
/** The start time tells two servers apart from two names or poolers of one. */
const serverStartQuery = "SELECT extract(epoch FROM pg_postmaster_start_time())::text";

export class Pool {
  readonly #options: PoolOptions;
  readonly #all: Set<Session> = new Set();
  readonly #opening: Set<Session> = new Set();
  /** A stack, because the most recently used backend has the warmest caches. */
  #idle: Session[] = [];
  /** The host that is tried first. */
  #preferredHost = 0;
  #isClosed = false;

  constructor(options: PoolOptions) {
    this.#options = options;
  }

  get openConnections(): number {
    return this.#all.size - this.#opening.size;
  }

  /** Returns an idle connection, if any. The caller must release it, and limits how many are in use. */
  take(): Session | undefined {
    const nowMs = this.#options.ports.clock.monotonicMs();
    for (let session = this.#idle.pop(); session; session = this.#idle.pop()) {
      session.setIdle(false);
      if (nowMs < session.expiresAtMs) return session;
      void session.close();
    }
    return undefined;
  }

  release(session: Session): void {
    if (session.isClosed) return;
    session.setIdle(true);
    this.#idle.push(session);
  }

  /** Tries each host once. If all fail, it throws a retryable error in preference to a permanent one. */
  async open(overrides: object = {}, onEnd?: () => void): Promise<Session> {
    const { hosts } = this.#options;
    const first = this.#preferredHost;
    const failures: unknown[] = [];
    for (let tried = 0; tried < hosts.length && !this.#isClosed; tried++) {
      const at = (first + tried) % hosts.length;
      try {
        const session = await this.#openWithFallback(hosts[at]!, overrides, onEnd);
        this.#preferredHost = at;
        return session;
      } catch (thrown) {
        failures.push(thrown);
      }
    }
    throw failures.find(isConnectionError) ?? failures[0] ?? connectionError("CONNECTION_ENDED");
  }

  /** Returns one `host:port` for each server that accepts writes, or nothing if there is only one host to ask. */
  async findPrimaries(): Promise<string[]> {
    const { hosts } = this.#options;
    if (hosts.length < 2) return [];
    const answers = await Promise.allSettled(
      hosts.map(async (address) => {
        const session = await this.#openWithFallback(address, {}, undefined);
        try {
          const [row] = await session.sql.unsafe(serverStartQuery).values();
          return [nameRow(["startedAt"], row).startedAt, `${address.host}:${address.port}`] as const;
        } finally {
          session.destroy();
        }
      }),
    );
    return [...new Map(answers.flatMap((answer) => (answer.status === "fulfilled" ? [answer.value] : []))).values()];
  }

  /** Prevents reuse of the current connections, because a pooler may now route them to a different server. */
  expireAll(): void {
    for (const session of this.#all) session.expiresAtMs = Number.NEGATIVE_INFINITY;
  }

  /** Destroys all open connections. The preferred host is kept, since the stall may have been in this process. */
  destroyAll(): void {
    for (const session of this.#all) if (!this.#opening.has(session)) session.destroy();
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    for (const session of this.#opening) session.destroy();
    await Promise.all([...this.#all].map((session) => session.close()));
  }

  /** As in libpq, `sslmode=prefer` falls back to plain text if the server offers TLS and then rejects it. */
  async #openWithFallback(address: HostPort, overrides: object, onEnd: (() => void) | undefined): Promise<Session> {
    try {
      return await this.#openAt(address, overrides, onEnd);
    } catch (thrown) {
      if (this.#isClosed || this.#options.settings.ssl !== "prefer" || !mayBeTlsRejection(thrown)) throw thrown;
      return await this.#openAt(address, { ...overrides, ssl: false }, onEnd);
    }
  }

  async #openAt(address: HostPort, overrides: object, onEnd: (() => void) | undefined): Promise<Session> {
    const { settings, hosts, openTimeoutMs, ports, verifyStore } = this.#options;
    const session: Session = new Session({ ...settings, ...overrides }, address, ports, () => {
      this.#all.delete(session);
      this.#idle = this.#idle.filter((other) => other !== session);
      if (!this.#opening.has(session)) onEnd?.();
    });
    this.#all.add(session);
    this.#opening.add(session);
    let timedOut = false;
    const cancel = ports.timers.after(openTimeoutMs, () => {
      timedOut = true;
      session.destroy();
    });
    try {
      const [row] = await session.sql.unsafe(serverRoleQuery).values();
      const { isStandby, isReadOnly, hasSettings } = nameRow(["isStandby", "isReadOnly", "hasSettings"], row);
      session.hasPlannerSettings = hasSettings === true;
      // A standby serves stale reads. A single read-only server (after a full disk, for example) is still safe to read.
      if (isStandby || (isReadOnly && hosts.length > 1)) throw connectionError("READ_ONLY");
      await verifyStore(session.sql);
      return session;
    } catch (thrown) {
      session.destroy();
      throw timedOut ? connectionError("CONNECT_TIMEOUT") : thrown;
    } finally {
      cancel();
      this.#opening.delete(session);
    }
  }
}
