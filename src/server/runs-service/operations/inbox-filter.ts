/** An inbox lists only what a person can answer. A parent repeats the questions of its children, so each is listed once, at the top. */

import type { ThreadView } from "../../../run/api/thread-search-and-store-api.ts";
import { isChildQuestion, isChildThread } from "../../../run/child-ids.ts";
import { isUnreadable } from "../../../run/store/document-scans-and-updates.ts";
import { needsAnswer, pendingInterrupts } from "../../../storage/checkpoint/format/decode-stored-interrupts.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";
import { childIdPrefix } from "../../../storage/waits/children/child-documents.ts";
import { pendingWaits } from "../../../storage/waits/pending-waits.ts";

/** Serves one search, during which it reads each parent once. */
export class InboxFilter {
  readonly #saver: Saver;
  readonly #isInterrupted: (threadId: string) => Promise<boolean>;
  readonly #relayedByParent: Map<string, Promise<ReadonlySet<string>>> = new Map();

  constructor(saver: Saver, isInterrupted: (threadId: string) => Promise<boolean>) {
    this.#saver = saver;
    this.#isInterrupted = isInterrupted;
  }

  async accepts(thread: ThreadView): Promise<boolean> {
    if (thread.status !== "interrupted") return false;
    try {
      const head = await this.#saver.get(thread.threadId, "");
      const interrupts = head ? pendingInterrupts(head) : [];
      // A thread at a breakpoint has no interrupts.
      if (interrupts.length === 0) return true;
      const own = interrupts.filter(({ wait }) => wait?.kind !== "child");
      return own.some(needsAnswer) && !(own.every(needsAnswer) && (await this.#isRelayed(thread)));
    } catch (thrown) {
      // A thread that cannot be decoded or decrypted must not fail a search.
      if (isUnreadable(thrown)) return true;
      throw thrown;
    }
  }

  async #isRelayed({ threadId, lastRunId = threadId }: ThreadView): Promise<boolean> {
    const parent = isChildThread(threadId) && (await this.#saver.getRun(lastRunId))?.spec.parent;
    if (!parent) return false;
    const relayed = this.#relayedByParent.get(parent.threadId) ?? this.#readRelayedChildren(parent.threadId);
    this.#relayedByParent.set(parent.threadId, relayed);
    return (await relayed).has(threadId);
  }

  async #readRelayedChildren(threadId: string): Promise<ReadonlySet<string>> {
    const head = (await this.#isInterrupted(threadId)) && (await this.#saver.get(threadId, ""));
    if (!head || !pendingInterrupts(head).some(({ id }) => isChildQuestion(id))) return new Set();
    const awaited = pendingWaits(head).flatMap(({ wait }) => wait.children ?? []);
    return new Set(
      awaited.flatMap(({ parentRunId, indexes }) => {
        const prefix = childIdPrefix({ threadId, runId: parentRunId });
        return indexes.map((index) => prefix + index);
      }),
    );
  }
}
