/**
 * Group commit for SQLite. Writes that arrive during a transaction or lock wait share the next transaction and its
 * fsync. An idle queue delays a write by at most one event-loop turn.
 *
 * A job must validate before it writes, so that rejecting it leaves the other jobs intact. If a job fails while
 * writing, the batch is rerun with a savepoint per job.
 */
import { AgentmaticError } from "../../../src/errors.ts";
import { sleep } from "../../../src/ports.ts";
import { yieldToIo } from "../../host/server/yield-to-io.ts";
import { busyDelayMs, lockTimeoutError, type RetryPorts } from "../connection/busy-retry.ts";
import type { SqliteConnection, SqliteSession } from "../connection/connection.ts";
import { isBusy, toSaverError } from "../connection/errors.ts";
import type { ReplacedFileGuard } from "../connection/replaced-file-guard.ts";
import { checkStoredFormat } from "../store-identity.ts";

/** Jobs beyond this queue length fail with `ResourceExhausted`. */
export const maxQueued = 10_000;
/** A transaction accepts no more jobs after this time, to avoid blocking the event loop. */
const maxTransactionMs = 10;
/** A lone writer may skip yielding to the event loop within these limits, which saves about 5%. */
const maxMsWithoutYield = 2;
const maxSkippedYields = 8;

/**
 * SQLite's lock is unfair: a process that reacquires it immediately can starve others for half a second. After recent
 * contention, the queue therefore pauses once it has held the lock for this long.
 */
const maxLockHoldMs = 3;
const fairnessPauseMs = 1;
const contentionWindowMs = 1000;

export type Job<T> = (session: SqliteSession) => T;

interface QueuedWrite {
  readonly job: Job<unknown>;
  readonly sinceMs: number;
  readonly resolve: (value: unknown) => void;
  readonly reject: (error: AgentmaticError) => void;
}

type Outcome = { readonly value: unknown } | { readonly error: unknown };

export interface WriteQueueOptions {
  readonly path: string;
  readonly ports: RetryPorts;
  readonly busyTimeoutMs: number;
  readonly fileGuard: ReplacedFileGuard;
  /** Test hook, called inside every transaction, before its COMMIT. */
  readonly inTransaction?: () => void;
}

/** Thrown inside a transaction to run it again with savepoints. */
const retryWithSavepoints: unique symbol = Symbol("retryWithSavepoints");

export class WriteQueue {
  readonly #connection: SqliteConnection;
  readonly #options: WriteQueueOptions;
  #entries: QueuedWrite[] = [];
  #draining: Promise<void> | undefined;
  /** When the queue last found the lock held by another process. */
  #lastBusyMs = Number.NEGATIVE_INFINITY;
  #heldMs = 0;
  /** Whether the last transaction had only one job. */
  #isAlone = false;
  #lastYieldMs = Number.NEGATIVE_INFINITY;
  #skippedYields = 0;

  constructor(connection: SqliteConnection, options: WriteQueueOptions) {
    this.#connection = connection;
    this.#options = options;
  }

  /** Runs the job in a transaction after all earlier jobs, and resolves once it is durable. */
  add<T>(job: Job<T>): Promise<T> {
    if (this.#entries.length >= maxQueued) {
      const message = `SQLite ${this.#options.path}: the write queue is full (${maxQueued} writes). Retry later.`;
      return Promise.reject(new AgentmaticError("ResourceExhausted", message, { retryAfterMs: 100 }));
    }
    return new Promise<T>((resolve, reject) => {
      const sinceMs = this.#options.ports.clock.monotonicMs();
      this.#entries.push({ job, sinceMs, resolve: resolve as (value: unknown) => void, reject });
      this.#draining ??= this.#drain();
    });
  }

  /** Resolves when the queue is empty. */
  async idle(): Promise<void> {
    while (this.#draining) await this.#draining;
  }

  async #drain(): Promise<void> {
    const { clock, timers, random } = this.#options.ports;
    let busyCount = 0;
    while (this.#entries.length > 0) {
      if (this.#shouldPauseForFairness()) await sleep(timers, fairnessPauseMs);
      await this.#waitForMoreJobs();
      const startMs = clock.monotonicMs();
      if (this.#transact()) {
        busyCount = 0;
        this.#heldMs += clock.monotonicMs() - startMs;
        continue;
      }
      this.#lastBusyMs = startMs;
      this.#heldMs = 0;
      this.#rejectTimedOut();
      if (this.#entries.length > 0) await sleep(timers, busyDelayMs(++busyCount, random));
    }
    this.#draining = undefined;
  }

  /**
   * Yields to the event loop, so that writes triggered by the last transaction can join the next. A lone writer yields
   * less often.
   */
  #waitForMoreJobs(): Promise<void> | undefined {
    const nowMs = this.#options.ports.clock.monotonicMs();
    if (this.#isAlone && nowMs - this.#lastYieldMs < maxMsWithoutYield && this.#skippedYields++ < maxSkippedYields)
      return undefined;
    this.#lastYieldMs = nowMs;
    this.#skippedYields = 0;
    return yieldToIo();
  }

  #shouldPauseForFairness(): boolean {
    if (this.#heldMs < maxLockHoldMs) return false;
    this.#heldMs = 0;
    return this.#options.ports.clock.monotonicMs() - this.#lastBusyMs < contentionWindowMs;
  }

  /** Returns false if another process holds the lock. */
  #transact(): boolean {
    let done: [QueuedWrite, Outcome][];
    try {
      this.#begin();
      done = this.#run();
      this.#options.inTransaction?.();
      this.#connection.commit();
    } catch (error) {
      this.#rollback();
      if (isBusy(error)) return false;
      // A storage failure, such as a full disk, affects every job. Nothing was committed.
      const taken = this.#entries;
      this.#entries = [];
      for (const entry of taken) entry.reject(toSaverError(this.#options.path, error));
      return true;
    }
    this.#isAlone = this.#entries.length === 1;
    this.#entries = this.#entries.slice(done.length);
    for (const [entry, outcome] of done) {
      if ("error" in outcome) entry.reject(toSaverError(this.#options.path, outcome.error));
      else entry.resolve(outcome.value);
    }
    return true;
  }

  /** Ignores a failed rollback, which would hide the original error. Nothing was committed either way. */
  #rollback(): void {
    try {
      this.#connection.rollback();
    } catch {}
  }

  #begin(): void {
    this.#options.fileGuard.check();
    this.#connection.begin("IMMEDIATE");
    checkStoredFormat(this.#connection, this.#options.path);
  }

  #run(): [QueuedWrite, Outcome][] {
    try {
      return this.#runJobs(runWithoutSavepoint);
    } catch (error) {
      if (error !== retryWithSavepoints) throw error;
      this.#connection.rollback();
      this.#begin();
      return this.#runJobs(runWithSavepoint);
    }
  }

  #runJobs(runJob: (connection: SqliteConnection, job: Job<unknown>) => Outcome): [QueuedWrite, Outcome][] {
    const { clock } = this.#options.ports;
    const until = clock.monotonicMs() + maxTransactionMs;
    const done: [QueuedWrite, Outcome][] = [];
    for (const entry of this.#entries) {
      done.push([entry, runJob(this.#connection, entry.job)]);
      if (clock.monotonicMs() >= until) break;
    }
    return done;
  }

  /** Rejects the jobs that have waited longer than `busyTimeoutMs`. */
  #rejectTimedOut(): void {
    const { path, ports, busyTimeoutMs } = this.#options;
    const now = ports.clock.monotonicMs();
    const waiting: QueuedWrite[] = [];
    for (const entry of this.#entries) {
      if (now - entry.sinceMs < busyTimeoutMs) waiting.push(entry);
      else entry.reject(lockTimeoutError(path, busyTimeoutMs));
    }
    this.#entries = waiting;
  }
}

/** Jobs throw `AgentmaticError` only before writing. Any other error may have left partial changes. */
function runWithoutSavepoint(connection: SqliteConnection, job: Job<unknown>): Outcome {
  try {
    return { value: job(connection) };
  } catch (error) {
    if (error instanceof AgentmaticError) return { error };
    throw retryWithSavepoints;
  }
}

function runWithSavepoint(connection: SqliteConnection, job: Job<unknown>): Outcome {
  connection.sql("SAVEPOINT job").run();
  try {
    const value = job(connection);
    connection.sql("RELEASE job").run();
    return { value };
  } catch (error) {
    try {
      connection.sql("ROLLBACK TO job").run();
    } catch {
      // SQLite rolled back the whole transaction (on a full disk, for example), so fail the batch with the original
      // error.
      throw error;
    }
    connection.sql("RELEASE job").run();
    return { error };
  }
}
