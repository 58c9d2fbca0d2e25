/** The `WaitStore` of the S3 saver. Each transition is one conditional write of the thread's head. */

import type { RunRecord } from "../../src/run/run-record.ts";
import type { Mail } from "../../src/run/store/thread-claim-types.ts";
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
} from "../../src/run/store/wait-store-interface.ts";
import { checkMessage } from "../../src/storage/checkpoint/check-message.ts";
import { checkLimit } from "../../src/storage/checkpoint/store-errors.ts";
import {
  listConsumedKeys,
  listThreadsWithMail,
  readMail,
  readReply,
  replaceMessage,
  send,
} from "./operations/messages.ts";
import { replaceRun } from "./operations/replace-run.ts";
import { wake } from "./operations/wake-runs.ts";
import type { StoreContext } from "./store-context.ts";

export class S3Waits implements WaitStore {
  readonly #store: StoreContext;

  constructor(store: StoreContext) {
    this.#store = store;
  }

  async wake(request: WakeRequest): Promise<Woken> {
    checkLimit(request.limit, maxRunsPerWake);
    await this.#store.ready();
    return wake(this.#store, request);
  }

  async send(message: OutgoingMessage): Promise<Sent> {
    const { threadId, runId } = message;
    await this.#store.checkIds(runId === undefined ? { threadId } : { threadId, runId });
    checkMessage(message);
    return send(this.#store, message);
  }

  async replaceRun(run: RunRevision, change: RunChange): Promise<RunRecord | undefined> {
    await this.#store.checkIds({ threadId: run.spec.threadId, runId: run.spec.runId });
    return replaceRun(this.#store, run, change);
  }

  async readMail(threadId: string): Promise<Mail> {
    await this.#store.checkIds({ threadId });
    return readMail(this.#store, threadId);
  }

  async listConsumedKeys(threadId: string): Promise<readonly string[]> {
    await this.#store.checkIds({ threadId });
    return listConsumedKeys(this.#store, threadId);
  }

  async readReply(threadId: string, key: string): Promise<Uint8Array | undefined> {
    await this.#store.checkIds({ threadId });
    return readReply(this.#store, threadId, key);
  }

  async replaceMessage(threadId: string, key: string, data: Uint8Array | null): Promise<void> {
    await this.#store.checkIds({ threadId });
    await replaceMessage(this.#store, threadId, key, data);
  }

  async listThreadsWithMail(query: MailQuery): Promise<readonly string[]> {
    checkLimit(query.limit, maxThreadsPerMailQuery);
    await this.#store.ready();
    return listThreadsWithMail(this.#store, query);
  }

  listen(listener: (dueMs: number) => void): () => void {
    return this.#store.dueTimes.listen(listener);
  }
}
