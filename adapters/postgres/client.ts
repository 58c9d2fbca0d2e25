/** Sends statements, and settles what becomes of those whose answer is lost. */
import postgres, { type Options, type Sql } from "postgres";
import { AgentmaticError, invalid } from "../../src/errors.ts";
import { type Ports, sleep } from "../../src/ports.ts";
import { failure, isCollision, isLost } from "./failure.ts";
import { Gate } from "./gate.ts";
import { type Ears, Listener } from "./listener.ts";
import type { Rows } from "./rows.ts";
import type { Tls } from "./tls.ts";
import { Watch } from "./watch.ts";

/** Tries after the first of a statement whose answer was lost: with the waits below, about four seconds in all. */
const lostTriesMax = 8;
const retryWaitMs = { first: 25, most: 1_000 } as const;
/** Tries after the first of a lone statement that the server undid because of others. */
const collisionTriesMax = 5;
/** Milliseconds that an answer may come after the server's own limit, before its connection counts as lost. */
export const answerMarginMs = 1_000;
const connectTimeoutS = 3;
const closeTimeoutS = 5;

export interface ClientOptions {
  readonly url: string | undefined;
  /** A pool of the caller's, which this client neither sets up nor ends. */
  readonly sql: Sql | undefined;
  readonly connections: number;
  /** Statements that may wait for a connection. */
  readonly queueMax: number;
  readonly prepare: boolean;
  /** The driver's `ssl`; undefined: none is said. */
  readonly tls: Tls | undefined;
  /** Milliseconds after which a silent connection is given up; 0 for never. */
  readonly answerMs: number;
  /** 0 leaves the server's settings as they are. */
  readonly statementTimeoutMs: number;
  readonly ports: Ports;
}

/** Bytes only where the statement takes the type from its columns: the driver asks the server for it. */
export type Parameter = string | number | boolean | Uint8Array | null;

export interface RunOptions {
  /** Goes before the others that wait: what keeps a claim alive, or ends a superstep. */
  readonly urgent?: boolean;
  /** A batch that collides with others is thrown back, for the caller to divide; all else is tried again as it is. */
  readonly batch?: boolean;
  /** Tries after the first where answers are lost; 8 if not given. */
  readonly lostTries?: number;
  /** Milliseconds within which the answer comes, where the statement itself sets another limit than its session. */
  readonly limitMs?: number;
  /** Called where an answer was lost, so that the statement is about to be issued a second time. */
  readonly onLost?: () => void;
}

export class Client {
  readonly #options: ClientOptions;
  readonly #gate: Gate;
  readonly #watch: Watch;
  readonly #closing: AbortController = new AbortController();
  #sql: Sql;

  constructor(options: ClientOptions) {
    this.#options = options;
    this.#gate = new Gate(options.connections, options.queueMax);
    this.#watch = new Watch(options.answerMs, options.ports);
    this.#sql = options.sql ?? openPool(options);
  }

  /**
   * Runs one statement, in a transaction of its own. A lost answer is settled by issuing the very same statement again
   * (P7), so every statement must be harmless when it is carried out twice. Throws `AgentmaticError`s only; `explain` may
   * throw a better one first.
   */
  async run(
    statement: string,
    parameters: readonly Parameter[],
    options: RunOptions = {},
    explain?: (error: AgentmaticError) => Promise<void>,
  ): Promise<Rows> {
    const { urgent = false, limitMs = this.#options.answerMs } = options;
    const collisionsMax = options.batch ? 0 : collisionTriesMax;
    const lostMax = options.lostTries ?? lostTriesMax;
    for (let lost = 0, collisions = 0; ; ) {
      try {
        const turn = this.#gate.enter(urgent);
        if (turn) await turn;
        try {
          if (this.#closing.signal.aborted) throw closed();
          return whole(await this.#answer(this.#sql, limitMs, statement, parameters));
        } finally {
          this.#gate.leave();
        }
      } catch (thrown) {
        if (isLost(thrown) && lost < lostMax) {
          options.onLost?.();
          await this.#wait(lost++);
        } else if (isCollision(thrown) && collisions < collisionsMax) await this.#wait(collisions++);
        else {
          const error = failure(thrown);
          await explain?.(error);
          throw error;
        }
      }
    }
  }

  /** Hears one channel, from its first listener on. */
  listener(channel: string): Listener {
    const { sql, ports } = this.#options;
    // The driver's own `listen` gives up in silence where the server is away for a moment.
    const open = (ears: Ears) =>
      sql
        ? postgres({ ...sql.options, ...earsOnly, ...ears } as object)
        : openPool(this.#options, { ...earsOnly, ...ears });
    return new Listener({ open, channel, ports });
  }

  async close(): Promise<void> {
    if (this.#closing.signal.aborted) return;
    this.#closing.abort(closed());
    if (!this.#options.sql) await this.#sql.end({ timeout: closeTimeoutS });
    this.#watch.close();
  }

  /** The answer; `CONNECTION_CLOSED` too where the server is silent: frozen, or behind a network that drops packets. */
  #answer(sql: Sql, limitMs: number, statement: string, parameters: readonly Parameter[]): Promise<Rows> {
    const { prepare, ports } = this.#options;
    const query = sql.unsafe(statement, [...parameters], { prepare: prepare && parameters.length > 0 }).values();
    if (limitMs === 0) return query;
    return new Promise((resolve, reject) => {
      const onSilent = () => {
        this.#abandon(sql);
        reject(Object.assign(new Error("no answer in time"), { code: "CONNECTION_CLOSED" }));
      };
      const usual = limitMs === this.#watch.limitMs;
      const answered = usual ? this.#watch.add(onSilent) : ports.timers.after(limitMs, onSilent);
      query.then(
        (rows) => {
          answered();
          dropParameters(query);
          resolve(rows);
        },
        (thrown) => {
          answered();
          reject(thrown);
        },
      );
    });
  }

  /** The pool offers no way to drop one connection. A new pool is cheap, and what the old one runs is issued again. */
  #abandon(sql: Sql): void {
    if (this.#options.sql || sql !== this.#sql || this.#closing.signal.aborted) return;
    this.#options.ports.logger.log("warn", "Postgres is silent: opening new connections");
    this.#sql = openPool(this.#options);
    sql.end({ timeout: 0 }).catch(() => {});
  }

  async #wait(tries: number): Promise<void> {
    const { timers, random } = this.#options.ports;
    const most = Math.min(retryWaitMs.first * 2 ** tries, retryWaitMs.most);
    await sleep(timers, most * (0.5 + random.next() / 2), this.#closing.signal);
  }
}

/**
 * A query of postgres 3.4.9 stays in V8's heap until the next full collection, and with it all that it has sent. Without that
 * half as much outlives the young generation, and a process of many runs takes a seventh less of the processor.
 */
function dropParameters(query: object): void {
  Object.assign(query, { args: [], parameters: [] });
}

/** A connection that waits all its life. */
const earsOnly = { max: 1, idle_timeout: 0, max_lifetime: 0, fetch_types: false } as const;

function openPool(options: ClientOptions, more: object = {}): Sql {
  const settings: Options<Record<string, never>> = {
    max: options.connections,
    prepare: options.prepare,
    ...(options.tls === undefined ? {} : { ssl: options.tls }),
    fetch_types: false,
    connect_timeout: connectTimeoutS,
    // Waiting is done here, by limits that fit a heartbeat: the driver's own would grow to 20 s.
    backoff: () => 0,
    onnotice: () => {},
    connection: {
      application_name: "agentmatic",
      ...(options.prepare ? plans : {}),
      ...serverLimits(options.statementTimeoutMs),
    },
    ...more,
  };
  let sql: Sql;
  try {
    sql = options.url === undefined ? postgres(settings) : postgres(options.url, settings);
  } catch {
    // The driver's own error repeats the URL, which may hold a password.
    throw invalid("url", "is not a Postgres URL that the driver can read");
  }
  // The driver would find out when it connects, in a timer of its own, and end the process.
  if (!sql.options.port.every((port) => port > 0 && port < 65_536)) {
    throw invalid(options.url === undefined ? "PGPORT" : "url", "has a port that is not a number from 1 to 65535");
  }
  return sql;
}

/**
 * A prepared statement's plan is kept, and is often made while the tables are empty, where reading them whole looks
 * cheapest: every statement here has an index to go by. Without sequential scans costs look high, which would wake the
 * JIT. Left to choose, the server plans small batches anew each time (0.57 instead of 0.25 ms of its time).
 */
export const plans = { enable_seqscan: "off", jit: "off", plan_cache_mode: "force_generic_plan" } as const;

/** Below the heartbeat limit, so that a statement that waits for a lock is over before its worker counts as dead (P19). */
function serverLimits(timeoutMs: number): Record<string, number> {
  return timeoutMs === 0 ? {} : { statement_timeout: timeoutMs, idle_in_transaction_session_timeout: timeoutMs };
}

/**
 * postgres 3.4.9 counts a result's rows on from those of an answer that broke off on the same connection: the next answer
 * then begins with as many holes, and `[row] = rows` would say that nothing is there.
 */
function whole(rows: Rows): Rows {
  return rows.length === 0 || 0 in rows
    ? rows
    : Object.assign(
        rows.filter(() => true),
        { count: rows.count },
      );
}

function closed(): AgentmaticError {
  return new AgentmaticError("FailedPrecondition", "the Postgres saver is closed");
}
