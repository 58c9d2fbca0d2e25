/** Wakes paused runs and stores messages. Each operation is one transaction, and validates before it writes. */

import {
  acceptsMessages,
  isClaimable,
  receiveMessage,
  wokenState,
} from "../../../src/run/lifecycle/pause-transitions.ts";
import type { RunRecord } from "../../../src/run/run-record.ts";
import { type Mail, noMail } from "../../../src/run/store/thread-claim-types.ts";
import {
  type MailQuery,
  maxRunsPerWake,
  maxThreadsPerMailQuery,
  type OutgoingMessage,
  type RunChange,
  type RunRevision,
  type Sent,
  type WaitStore,
  type WakeRequest,
  type Woken,
  type WokenRun,
} from "../../../src/run/store/wait-store-interface.ts";
import { checkMessage, hasRoomFor, mailIsFull } from "../../../src/storage/checkpoint/check-message.ts";
import { DueTimeListeners } from "../../../src/storage/checkpoint/due-time-listeners.ts";
import { checkLimit } from "../../../src/storage/checkpoint/store-errors.ts";
import type { SqliteSession } from "../connection/connection.ts";
import { checkIds, checkNonce, checkTime } from "../sql/validate-values.ts";
import { activateRun, selectDueRuns, selectNextDueTime, selectThreadsWithMail, useThread } from "../sql/waits.ts";
import * as mailbox from "./mailbox.ts";
import { claim, findRun, replaceRun, withoutInput, writeState } from "./runs.ts";
import { findThread } from "./thread-row.ts";

type Transact = <T>(job: (session: SqliteSession) => T) => Promise<T>;

interface WaitDatabase {
  readonly read: Transact;
  readonly write: Transact;
  readonly readZone: () => Promise<string>;
}

export class SqliteWaits implements WaitStore {
  readonly dueTimes: DueTimeListeners = new DueTimeListeners();
  readonly #database: WaitDatabase;

  constructor(database: WaitDatabase) {
    this.#database = database;
  }

  async wake(request: WakeRequest): Promise<Woken> {
    const { scope, nowMs, limit, claimer } = request;
    checkLimit(limit, maxRunsPerWake);
    if (claimer) checkNonce(claimer.nonce);
    // An idle poll must not take the file's only write lock.
    const nextDueMs = await this.#database.read((session) => readNextDueMs(session, scope));
    if (nextDueMs > nowMs) return { runs: [], nextDueMs };
    return await this.#database.write((session) => {
      const due = session.sql<{ run: string }>(selectDueRuns).all(scope, nowMs, limit);
      const runs = due.flatMap(({ run }) => wakeRun(session, run, request) ?? []);
      return { runs, nextDueMs: readNextDueMs(session, scope) };
    });
  }

  async send(message: OutgoingMessage): Promise<Sent> {
    await this.#checkIds(message.threadId, message.runId ?? message.threadId);
    checkMessage(message);
    checkTime("atMs", message.atMs);
    const { isDue, ...sent } = await this.#database.write((session) => send(session, message));
    if (isDue) this.dueTimes.announce(0);
    return sent;
  }

  async replaceRun(run: RunRevision, change: RunChange): Promise<RunRecord | undefined> {
    await this.#checkIds(run.spec.runId);
    const stored = await this.#database.write((session) => replaceRun(session, run, change));
    this.dueTimes.announce(stored?.state.pause?.dueMs);
    return stored;
  }

  async readMail(threadId: string): Promise<Mail> {
    return (await this.#onThread("read", threadId, mailbox.readMail)) ?? noMail;
  }

  async listConsumedKeys(threadId: string): Promise<readonly string[]> {
    return (await this.#onThread("read", threadId, mailbox.listConsumedKeys)) ?? [];
  }

  readReply(threadId: string, key: string): Promise<Uint8Array | undefined> {
    return this.#onThread("read", threadId, (session, thread) => mailbox.readReply(session, thread, key));
  }

  replaceMessage(threadId: string, key: string, data: Uint8Array | null): Promise<void> {
    return this.#onThread("write", threadId, (session, thread) => mailbox.replaceMessage(session, thread, key, data));
  }

  async listThreadsWithMail({ after = "", limit }: MailQuery): Promise<readonly string[]> {
    checkLimit(limit, maxThreadsPerMailQuery);
    const list = (session: SqliteSession) => session.sql<{ thread: string }>(selectThreadsWithMail).all(after, limit);
    return (await this.#database.read(list)).map(({ thread }) => thread);
  }

  listen(listener: (dueMs: number) => void): () => void {
    return this.dueTimes.listen(listener);
  }

  /** Calls `job` with the thread's row ID, if the thread exists. */
  async #onThread<T>(
    access: "read" | "write",
    threadId: string,
    job: (session: SqliteSession, thread: number) => T,
  ): Promise<T | undefined> {
    await this.#checkIds(threadId);
    return await this.#database[access]((session) => {
      const thread = findThread(session, threadId);
      return thread && job(session, thread.id);
    });
  }

  async #checkIds(...ids: string[]): Promise<void> {
    checkIds(await this.#database.readZone(), ...ids);
  }
}

function readNextDueMs(session: SqliteSession, scope: string): number {
  return session.sql<{ due_ms: number }>(selectNextDueTime).get(scope)?.due_ms ?? Number.POSITIVE_INFINITY;
}

/** Returns undefined if an earlier run of the same call has taken the thread. */
function wakeRun(
  session: SqliteSession,
  runId: string,
  { claimer, coordinator, nowMs }: WakeRequest,
): WokenRun | undefined {
  const { id, thread, record } = findRun(session, runId)!;
  const { threadId } = record.spec;
  if ((findThread(session, threadId)!.active ?? runId) !== runId) return undefined;
  const state = wokenState(record.state, coordinator, nowMs);
  writeState(session, id, state);
  session.sql(activateRun).run(runId, thread);
  if (!claimer || !isClaimable(record.state, claimer.names))
    return { record: { ...withoutInput(record), state, active: true } };
  const { record: claimed, ...taken } = claim(session, { ...claimer, threadId, runId, attempt: state.attempt });
  return { record: claimed, claim: taken };
}

function send(session: SqliteSession, message: OutgoingMessage): Sent & { readonly isDue?: boolean } {
  const { threadId, runId, key } = message;
  const thread = findThread(session, threadId);
  const found = findRun(session, runId ?? thread?.active ?? "");
  const run = found?.thread === thread?.id ? found : undefined;
  const status = runId === undefined ? undefined : run?.record.state.status;
  const earlier = thread && mailbox.findMessage(session, thread.id, key);
  if (runId !== undefined && !(run && acceptsMessages(run.record.state)))
    return { status, isDuplicate: run !== undefined && earlier?.is_consumed === 1 };
  if (earlier) return { status, isDuplicate: true };
  const counters = thread ? mailbox.readMailbox(session, thread.id) : mailbox.emptyMailbox;
  if (!hasRoomFor(message, counters.received - counters.consumed, counters.unconsumed_bytes))
    throw mailIsFull(threadId);

  session.sql(useThread).run(threadId, message.atMs);
  mailbox.addMessage(session, (thread ?? findThread(session, threadId)!).id, key, message.data);
  const next = run && receiveMessage(run.record.state, message.topic);
  if (next) writeState(session, run.id, next);
  return { status, isDuplicate: false, isDue: next !== undefined };
}
