/** The reference implementation of `WaitStore`. Its operations are atomic because they complete without awaiting. */

import { acceptsMessages, isClaimable, receiveMessage, wokenState } from "../../../run/lifecycle/pause-transitions.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import { type Mail, noMail } from "../../../run/store/thread-claim-types.ts";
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
} from "../../../run/store/wait-store-interface.ts";
import { checkMessage, hasRoomFor, mailIsFull } from "../check-message.ts";
import { pageOf } from "../code-point-order.ts";
import { DueTimeListeners } from "../due-time-listeners.ts";
import { checkLimit } from "../store-errors.ts";
import { MemoryMailbox } from "./memory-mailbox.ts";
import { type MemoryRun, type MemoryStore, recordOf } from "./shared-memory-store-state.ts";

export class MemoryWaits implements WaitStore {
  readonly dueTimes: DueTimeListeners = new DueTimeListeners();
  readonly #store: MemoryStore;
  readonly #checkIds: (...ids: string[]) => void;

  constructor(store: MemoryStore, checkIds: (...ids: string[]) => void) {
    this.#store = store;
    this.#checkIds = checkIds;
  }

  async wake(request: WakeRequest): Promise<Woken> {
    checkLimit(request.limit, maxRunsPerWake);
    const runs: WokenRun[] = [];
    let nextDueMs = Number.POSITIVE_INFINITY;
    for (const run of this.#store.listByDueTime(request.scope)) {
      const dueMs = run.state.pause!.dueMs!;
      const { activeRun } = run.thread;
      const isFree = activeRun === null || activeRun === run.spec.runId;
      if (isFree && dueMs <= request.nowMs && runs.length < request.limit) runs.push(this.#wakeRun(run, request));
      else nextDueMs = Math.min(nextDueMs, dueMs);
    }
    return { runs, nextDueMs };
  }

  #wakeRun(run: MemoryRun, { claimer, coordinator, nowMs }: WakeRequest): WokenRun {
    const { runId, threadId } = run.spec;
    const claims = claimer && isClaimable(run.state, claimer.names);
    this.#store.setState(run, wokenState(run.state, coordinator, nowMs));
    run.thread.activeRun = runId;
    if (!claims) return { record: recordOf(run, true) };
    const claim = this.#store.claim({ ...claimer, threadId, runId, attempt: run.state.attempt });
    return { record: recordOf(run), claim };
  }

  async send(message: OutgoingMessage): Promise<Sent> {
    const { threadId, runId, key } = message;
    this.#checkIds(threadId, runId ?? threadId);
    checkMessage(message);
    const existing = this.#store.threads.get(threadId);
    const found = this.#store.runs.get(runId ?? existing?.activeRun ?? "");
    const run = found?.thread === existing ? found : undefined;
    const status = runId === undefined ? undefined : run?.state.status;
    const mailbox = existing?.mailbox ?? new MemoryMailbox();
    if (runId !== undefined && !(run && acceptsMessages(run.state)))
      return { status, isDuplicate: run !== undefined && mailbox.consumed.has(key) };
    if (mailbox.consumed.has(key) || mailbox.unconsumed.has(key)) return { status, isDuplicate: true };
    if (!hasRoomFor(message, mailbox.unconsumed.size, mailbox.bytes)) throw mailIsFull(threadId);

    this.#store.useThread(threadId, message.atMs).mailbox = mailbox;
    mailbox.add(key, message.data);
    const due = run && receiveMessage(run.state, message.topic);
    if (due) {
      this.#store.setState(run, due);
      this.dueTimes.announce(0);
    }
    return { status, isDuplicate: false };
  }

  async replaceRun({ spec, state }: RunRevision, change: RunChange): Promise<RunRecord | undefined> {
    this.#checkIds(spec.runId);
    const run = this.#store.runs.get(spec.runId);
    if (run?.state.revision !== state.revision || !this.#store.replaceRun(run, change)) return undefined;
    this.dueTimes.announce(run.state.pause?.dueMs);
    return recordOf(run, true);
  }

  async readMail(threadId: string): Promise<Mail> {
    return this.#mailboxOf(threadId)?.read() ?? noMail;
  }

  async listConsumedKeys(threadId: string): Promise<readonly string[]> {
    return [...(this.#mailboxOf(threadId)?.consumed.keys() ?? [])];
  }

  async readReply(threadId: string, key: string): Promise<Uint8Array | undefined> {
    return this.#mailboxOf(threadId)?.consumed.get(key)?.slice();
  }

  async replaceMessage(threadId: string, key: string, data: Uint8Array | null): Promise<void> {
    this.#mailboxOf(threadId)?.replace(key, data);
  }

  async listThreadsWithMail({ after, limit }: MailQuery): Promise<readonly string[]> {
    checkLimit(limit, maxThreadsPerMailQuery);
    const threadIds = [...this.#store.threads].flatMap(([id, { mailbox }]) => (mailbox?.unconsumed.size ? [id] : []));
    return pageOf(new Set(threadIds), after, limit);
  }

  listen(listener: (dueMs: number) => void): () => void {
    return this.dueTimes.listen(listener);
  }

  #mailboxOf(threadId: string): MemoryMailbox | undefined {
    this.#checkIds(threadId);
    return this.#store.threads.get(threadId)?.mailbox;
  }
}
