/** Executes statements, retrying after connection failures and lock contention. */

import type { Options, Sql } from "postgres";
import postgres from "postgres";
import { AgentmaticError, invalid } from "../../../src/errors.ts";
import { type Ports, sleep } from "../../../src/ports.ts";
import { closedStoreError } from "../../../src/run/errors/closed-store-error.ts";
import type { NotificationChannel } from "../../../src/storage/checkpoint/thread-notifier.ts";
import { backoffDelayMs } from "../../../src/util/backoff.ts";
import { Semaphore } from "../../../src/util/concurrency/semaphore.ts";
import { environment } from "../../host/config/environment.ts";
import type { Rows } from "../sql/rows.ts";
import { bypassQueryCache, hyperdriveHost } from "./bypass-query-cache.ts";
import type { DriverOptions } from "./driver-options.ts";
import { executeQuery } from "./driver-workarounds.ts";
import {
  connectionError,
  isConnectionError,
  isConnectTimeout,
  isContention,
  rejectsSessionSettings,
  toSaverError,
} from "./errors.ts";
import type { SocketSettings } from "./open-socket.ts";
import { Pool } from "./pool.ts";
import { baseConnections, hasSpareConnectionsQuery } from "./pool-size.ts";
import { defaultStatementTimeoutMs, type SessionMode } from "./session-mode.ts";
import { raiseLocalTimeoutsSql, sessionSettings } from "./session-settings.ts";
import { connectTimeoutMs, type Session } from "./single-connection-session.ts";
import { StatementWatchdog } from "./statement-watchdog.ts";
import { parseHosts } from "./url.ts";
import { isWorkerd } from "./workerd-socket.ts";

/** The retry limit after a connection failure. With backoff, the retries take about four seconds. */
const defaultConnectionRetries = 8;
/**
 * After this many retries the time limit also applies, because each attempt on an unresponsive server takes seconds.
 */
const minConnectionRetries = 2;
const retryWindowMs = 5_000;
const retryBackoff = { initialMs: 25, maxMs: 1_000 } as const;
/** The retry limit for an unbatched statement that hit a deadlock, lock timeout or serialization failure. */
const maxContentionRetries = 5;
const maxLargeReadMs = 3_600_000;

export interface RetryingClientOptions {
  readonly url: string | undefined;
  /** The application's pool, which this client never configures or closes. */
  readonly sql: Sql | undefined;
  /** Whether to use the connections of `sql`, instead of opening new ones with its settings. */
  readonly isShared: boolean;
  readonly connections: number;
  /** Whether to stay at `baseConnections` in a large fleet. */
  readonly adaptsPoolSize: boolean;
  /** The maximum number of statements waiting for a connection. */
  readonly maxQueued: number;
  readonly mode: SessionMode;
  /** Replaces `mode` if a pooler rejects or drops the settings of a session. */
  readonly poolerMode?: SessionMode | undefined;
  readonly driver: DriverOptions;
  readonly ports: Ports;
}

/** Pass bytes only if the server infers the parameter as `bytea`, because the driver encodes by the inferred type. */
export type Parameter = string | number | boolean | Uint8Array | null;

export interface StatementOptions {
  /** Gives the statement priority for a connection. Used for lease renewals and commits. */
  readonly urgent?: boolean;
  /**
   * For statements that may take minutes. They run one at a time on a dedicated connection, so they cannot starve lease
   * renewals.
   */
  readonly longRunning?: boolean;
  /** For a `longRunning` read: raises the server-side timeout, whether this client or the role has set it. */
  readonly timeoutMs?: number;
  /**
   * For a large read: multiplies the server's and the client's timeout. Such reads run one at a time, beside the pool's limit, so that
   * each has the whole link and none delays a lease renewal.
   */
  readonly timeoutFactor?: number;
  /** Throws on lock contention instead of retrying, so that the caller can split the batch. */
  readonly batch?: boolean;
  /** The retry limit after a connection failure. Defaults to 8. */
  readonly connectionRetries?: number;
  /** Overrides the response timeout, for a statement that sets its own `statement_timeout`. */
  readonly limitMs?: number;
  /** Called before a retry when the previous attempt may already have been applied. */
  readonly onLost?: () => void;
}

export class RetryingClient {
  readonly #options: RetryingClientOptions;
  readonly #settings: SocketSettings;
  readonly #mayBeCached: boolean;
  readonly #slots: Semaphore;
  readonly #longRunningSlots: Semaphore;
  readonly #largeReadSlots: Semaphore;
  readonly #watchdog: StatementWatchdog;
  readonly #closing: AbortController = new AbortController();
  /** When the application's pool is shared, this one serves only LISTEN and long-running statements. */
  readonly #pool: Pool;
  /** Set after a connection failure, because the application's pool may now point to a different server. */
  #needsVerification = false;
  #mode: SessionMode;
  #needsPoolSize: boolean;
  /** If set, every statement gets this timeout, whatever the role's is. */
  raisedTimeoutMs: number | undefined;
  #maxConnections: number;
  /** Throws if a new connection reaches a different store from the one first seen. */
  verifyStore: (query: (statement: string) => Promise<Rows>) => Promise<void> = async () => {};

  constructor(options: RetryingClientOptions) {
    const { sql, url, mode, ports } = options;
    const { responseTimeoutMs } = mode;
    this.#mode = mode;
    this.#options = options;
    this.#needsPoolSize = options.adaptsPoolSize;
    this.#maxConnections = options.connections;
    this.#slots = new Semaphore({
      permits: options.adaptsPoolSize ? baseConnections : options.connections,
      maxWaiting: options.maxQueued,
      resource: "a Postgres connection",
    });
    this.#longRunningSlots = new Semaphore({
      permits: 1,
      maxWaiting: options.maxQueued,
      resource: "the Postgres connection for long-running statements",
    });
    this.#largeReadSlots = new Semaphore({
      permits: 1,
      maxWaiting: options.maxQueued,
      resource: "the Postgres connection for large reads",
    });
    this.#watchdog = new StatementWatchdog(responseTimeoutMs, ports);
    this.#settings = sql?.options ?? resolveSettings(options, mode);
    this.#mayBeCached = isWorkerd() || this.#settings.host.some((host) => hyperdriveHost.test(host));
    this.#pool = new Pool({
      hosts: sql
        ? sql.options.host.map((host, at) => ({ host, port: sql.options.port[at]! }))
        : parseHosts(url, environment()),
      settings: this.#settings,
      openTimeoutMs: connectTimeoutMs + (responseTimeoutMs || connectTimeoutMs),
      ports,
      verifyStore: (fresh) => this.verifyStore((statement) => fresh.unsafe(statement).values()),
    });
  }

  /** May change when the first connection opens. */
  get mode(): SessionMode {
    return this.#mode;
  }

  findPrimaries(): Promise<string[]> {
    return this.#pool.findPrimaries();
  }

  /**
   * Runs one statement in its own transaction. It is retried after a lost response (P7), so it must be idempotent.
   * Throws only `AgentmaticError`; `explain` may throw a more specific one first.
   */
  async run(
    statement: string,
    parameters: readonly Parameter[],
    options: StatementOptions = {},
    explain?: (error: AgentmaticError) => Promise<void>,
  ): Promise<Rows> {
    const { urgent = false, limitMs = this.#mode.responseTimeoutMs, timeoutMs, timeoutFactor } = options;
    const maxContentionFailures = options.batch ? 0 : maxContentionRetries;
    const maxConnectionFailures = options.connectionRetries ?? defaultConnectionRetries;
    const slots = timeoutFactor ? this.#largeReadSlots : options.longRunning ? this.#longRunningSlots : this.#slots;
    const send = (): Promise<Rows> => {
      if (this.#closing.signal.aborted) throw closedStoreError("Postgres");
      if (this.raisedTimeoutMs && !options.longRunning)
        return this.#sendInTransaction("BEGIN", this.raisedTimeoutMs, statement, parameters);
      if (timeoutFactor) return this.#sendLargeRead(statement, parameters, timeoutFactor);
      if (timeoutMs) return this.#sendInTransaction("BEGIN READ ONLY", timeoutMs, statement, parameters);
      return options.longRunning
        ? this.#sendLongRunning(limitMs, statement, parameters)
        : this.#send(limitMs, statement, parameters);
    };
    let firstFailureMs: number | undefined;
    for (let connectionFailures = 0, contentionFailures = 0; ; ) {
      try {
        return await slots.run(send, { urgent });
      } catch (thrown) {
        const nowMs = this.#options.ports.clock.monotonicMs();
        const hasTime =
          connectionFailures < minConnectionRetries ||
          nowMs - (firstFailureMs ?? nowMs) < Math.max(retryWindowMs, options.limitMs ?? 0);
        if (isConnectionError(thrown) && connectionFailures < maxConnectionFailures && hasTime) {
          firstFailureMs ??= nowMs;
          options.onLost?.();
          await this.#backOff(connectionFailures++);
        } else if (isContention(thrown) && contentionFailures < maxContentionFailures)
          await this.#backOff(contentionFailures++);
        else {
          const error = toSaverError(thrown);
          await explain?.(error);
          throw error;
        }
      }
    }
  }

  /**
   * Runs statements that depend on session state on one dedicated connection, without retries. The process may
   * exit while they run.
   */
  async withSession(work: (run: (statement: string) => Promise<Rows>) => Promise<void>): Promise<void> {
    try {
      const session = await this.#open();
      session.setIdle(true);
      await work((statement) => session.sql.unsafe(statement).values()).finally(() => session.close());
    } catch (thrown) {
      throw toSaverError(thrown);
    }
  }

  get maxConnections(): number {
    return this.#maxConnections;
  }

  get clock(): Ports["clock"] {
    return this.#options.ports.clock;
  }

  /** Sleeps for `ms`, and rejects if the client is closed meanwhile. */
  pause(ms: number): Promise<void> {
    return sleep(this.#options.ports.timers, ms, this.#closing.signal);
  }

  /** The driver's own `listen` silently gives up after a brief outage. */
  notificationChannel(name: string): NotificationChannel {
    return {
      send: (message) => this.run("SELECT pg_notify($1, $2)", [name, message], { connectionRetries: 0 }),
      subscribe: async (onMessage, onClose) => {
        if (!this.#mode.canListen) return () => {};
        const onnotify = (_name: string, message: string) => onMessage(message);
        const session = await this.#pool.open({ ...listenSettings, onnotify }, onClose);
        await session.sql.unsafe(`LISTEN "${name}"`).catch(() => session.destroy());
        session.setIdle(true);
        return () => session.destroy();
      },
    };
  }

  /** Drops all current connections. Their in-flight statements are retried on new ones. */
  dropConnections(): void {
    this.#needsVerification = true;
    this.#pool.destroyAll();
  }

  async close(): Promise<void> {
    if (this.#closing.signal.aborted) return;
    this.#closing.abort(closedStoreError("Postgres"));
    await this.#pool.close();
    this.#watchdog.close();
  }

  #send(limitMs: number, statement: string, parameters: readonly Parameter[]): Promise<Rows> {
    const sql = this.#options.isShared ? this.#options.sql : undefined;
    const session = sql ? undefined : this.#pool.take();
    if (session) return this.#execute(session.sql, session, limitMs, statement, parameters);
    if (!sql) return this.#sendOnNewConnection(limitMs, statement, parameters);
    const send = () => this.#execute(sql, undefined, limitMs, statement, parameters);
    return this.#needsVerification ? this.#verifySharedPool(sql).then(send) : send();
  }

  async #sendOnNewConnection(limitMs: number, statement: string, parameters: readonly Parameter[]): Promise<Rows> {
    const session = await this.#open();
    if (!this.#needsPoolSize || this.#pool.openConnections < baseConnections)
      return await this.#execute(session.sql, session, limitMs, statement, parameters);
    this.#needsPoolSize = false;
    // A server that hides its statistics gets the full pool.
    const [row] = await this.#execute(session.sql, session, limitMs, hasSpareConnectionsQuery, []).catch(() => []);
    if (row?.[0] === false) this.#maxConnections = baseConnections;
    for (let permits = baseConnections; permits < this.#maxConnections; permits++) this.#slots.addPermit();
    return await this.#send(limitMs, statement, parameters);
  }

  /** Never uses the application's pool, where the driver would pipeline other queries behind this one. */
  async #sendLongRunning(limitMs: number, statement: string, parameters: readonly Parameter[]): Promise<Rows> {
    const session = await this.#open({});
    session.expiresAtMs = Number.NEGATIVE_INFINITY;
    try {
      return await this.#execute(session.sql, session, limitMs, statement, parameters);
    } finally {
      await session.close();
    }
  }

  /** Sends a read with a longer timeout. That is safe because its transaction is read-only, and so locks no row (P19). */
  #sendLargeRead(statement: string, parameters: readonly Parameter[], timeoutFactor: number): Promise<Rows> {
    const timeoutMs = Math.min(
      timeoutFactor * (this.#mode.statementTimeoutMs || defaultStatementTimeoutMs),
      maxLargeReadMs,
    );
    return this.#sendInTransaction("BEGIN READ ONLY", timeoutMs, statement, parameters);
  }

  /** Sends a statement in a transaction that raises the timeouts locally, because a pooler allows no session settings. */
  async #sendInTransaction(
    begin: string,
    timeoutMs: number,
    statement: string,
    parameters: readonly Parameter[],
  ): Promise<Rows> {
    const { ports } = this.#options;
    const { responseTimeoutMs, prepare } = this.#mode;
    const session = this.#pool.take() ?? (await this.#open());
    let hasTimedOut = false;
    const onTimeout = () => {
      hasTimedOut = true;
      session.destroy();
    };
    const cancelTimeout =
      responseTimeoutMs > 0 ? ports.timers.after(timeoutMs + responseTimeoutMs, onTimeout) : undefined;
    try {
      await session.sql.unsafe(`${begin}; ${raiseLocalTimeoutsSql(timeoutMs)}`);
      const text = this.#mayBeCached ? bypassQueryCache(statement) : statement;
      const rows = await executeQuery(session.sql, text, parameters, { prepare, isSharedPool: false });
      await session.sql.unsafe("COMMIT");
      this.#pool.release(session);
      return rows;
    } catch (thrown) {
      // The connection may still be in its transaction.
      session.destroy();
      throw hasTimedOut ? new AgentmaticError("DeadlineExceeded", "Postgres did not respond in time.") : thrown;
    } finally {
      cancelTimeout?.();
    }
  }

  async #open(overrides?: object): Promise<Session> {
    const { poolerMode } = this.#options;
    const mayFindPooler = poolerMode !== undefined && this.#mode !== poolerMode;
    try {
      const session = await this.#pool.open(overrides);
      if (mayFindPooler && !session.hasPlannerSettings) this.#useMode(poolerMode);
      return session;
    } catch (thrown) {
      if (mayFindPooler && rejectsSessionSettings(thrown)) {
        this.#useMode(poolerMode);
        return await this.#open();
      }
      // Fail the queued statements too, or each would wait for the same connect timeout in turn.
      if (isConnectTimeout(thrown))
        for (const slots of [this.#slots, this.#longRunningSlots, this.#largeReadSlots]) slots.rejectWaiting(thrown);
      throw thrown;
    }
  }

  #useMode(mode: SessionMode): void {
    if (this.#mode === mode) return;
    this.#mode = mode;
    const { connection, prepare } = resolveSettings(this.#options, mode);
    Object.assign(this.#settings, { connection, prepare });
    this.#options.ports.logger.log("info", "Postgres is behind a connection pooler; using no session state");
  }

  async #verifySharedPool(sql: Sql): Promise<void> {
    await this.verifyStore((statement) => this.#execute(sql, undefined, this.#mode.responseTimeoutMs, statement, []));
    this.#needsVerification = false;
  }

  /**
   * Executes a query, and rejects with `CONNECTION_CLOSED` if the server does not respond in time. `session` is then
   * released or destroyed; it is undefined when using the application's pool.
   */
  #execute(
    sql: Sql,
    session: Session | undefined,
    limitMs: number,
    statement: string,
    parameters: readonly Parameter[],
  ): Promise<Rows> {
    const { ports } = this.#options;
    const { prepare } = this.#mode;
    const text = this.#mayBeCached ? bypassQueryCache(statement) : statement;
    const query = executeQuery(sql, text, parameters, { prepare, isSharedPool: !session });
    return new Promise((resolve, reject) => {
      const onTimeout = () => {
        // Log and reconnect only once for all statements that were in flight.
        if (!session?.isClosed) {
          ports.logger.log("warn", "Postgres did not respond in time; reconnecting");
          this.dropConnections();
        }
        reject(connectionError("CONNECTION_CLOSED"));
      };
      const hasDefaultTimeout = limitMs === this.#watchdog.limitMs;
      const cancelTimeout =
        limitMs === 0
          ? undefined
          : hasDefaultTimeout
            ? this.#watchdog.add(onTimeout)
            : ports.timers.after(limitMs, onTimeout);
      query.then(
        (rows) => {
          cancelTimeout?.();

          if (session) this.#pool.release(session);
          resolve(rows);
        },
        (thrown) => {
          cancelTimeout?.();
          this.#handleFailure(session, thrown);
          reject(thrown);
        },
      );
    });
  }

  #handleFailure(session: Session | undefined, thrown: unknown): void {
    if (isConnectionError(thrown)) {
      this.#needsVerification = true;
      this.#pool.expireAll();
      session?.destroy();
    } else if (session) this.#pool.release(session);
  }

  async #backOff(tries: number): Promise<void> {
    const { random } = this.#options.ports;
    await this.pause(backoffDelayMs(retryBackoff, tries, random));
  }
}

/** A LISTEN connection is idle by design and must not be recycled. */
const listenSettings = { idle_timeout: 0, max_lifetime: 0 } as const;

/** Lets the driver merge the URL, the environment and our options into its settings. No connection is opened. */
function resolveSettings(options: RetryingClientOptions, mode: SessionMode): SocketSettings {
  const settings: Options<Record<string, never>> = {
    max: 1,
    prepare: mode.prepare,
    ...options.driver,
    connect_timeout: connectTimeoutMs / 1_000,
    // Overrides the URL, because the saver always needs the writable host.
    target_session_attrs: "primary",
    backoff: () => 0,
    onnotice: () => {},
    connection: sessionSettings(mode.hasPlannerSettings, mode.statementTimeoutMs),
  };
  try {
    return (options.url === undefined ? postgres(settings) : postgres(options.url, settings)).options;
  } catch {
    // The driver's own error repeats the URL, which may hold a password.
    throw invalid("url", 'could not be parsed. Use the form "postgres://user:password@host:5432/database".');
  }
}
