/** Deletes whole threads, by ID or by age. */

import { AgentmaticError } from "../../../src/errors.ts";
import { compareCodePoints } from "../../../src/storage/checkpoint/code-point-order.ts";
import { type ExpireRequest, threadQueryMax } from "../../../src/storage/checkpoint/saver.ts";
import { checkIdle, checkLimit } from "../../../src/storage/checkpoint/store-errors.ts";
import type { StatementOptions } from "../connection/retrying-client.ts";
import { responseMarginMs } from "../connection/session-mode.ts";
import {
  deleteThreadFields,
  largeDeletionTimeoutMs,
  type ThreadCounters,
  threadInUseSqlState,
} from "../sql/delete-thread.ts";
import { nameRow } from "../sql/rows.ts";
import { hourMs } from "../sql/shared-fragments.ts";
import { checkText, toTimestamp } from "../sql/validate-values.ts";
import type { StoreContext } from "../store-context.ts";
import { maxRaceRetries } from "./runs.ts";

const expiryConcurrency = 4;
/** Expiry picks the lowest IDs among at least this many of the oldest threads, to match the other stores' order. */
const minCandidates = 100;
/** The polling interval while waiting for another deletion. */
const pollMs = 200;

export async function expire(store: StoreContext, { beforeMs, limit }: ExpireRequest): Promise<readonly string[]> {
  checkLimit(limit, threadQueryMax);
  await store.ready();
  // Stored times are integers, so rounding up preserves the comparison.
  const before = toTimestamp(Math.ceil(beforeMs));
  const candidateLimit = Math.max(limit, minCandidates);
  const rows = await store.client.run(store.statements.listExpired, [
    before,
    Math.floor(before / hourMs),
    candidateLimit,
  ]);
  const candidates = rows.map(([threadId]) => String(threadId));
  const idle = candidates.sort(compareCodePoints).slice(0, limit);
  const deleted = new Set<string>();
  const queue = idle.values();
  const drainQueue = async () => {
    for (const threadId of queue) if (await new Deletion(store, threadId, before).run()) deleted.add(threadId);
  };
  await Promise.all(Array.from({ length: expiryConcurrency }, drainQueue));
  return idle.filter((threadId) => deleted.has(threadId));
}

export async function touch(store: StoreContext, threadId: string, atMs: number): Promise<void> {
  await store.checkIds({ threadId });
  const at = toTimestamp(atMs);
  await store.client.run(store.statements.touch, [threadId, at, Math.floor(at / hourMs)]);
}

export async function deleteThread(store: StoreContext, threadId: string, withRunId?: string): Promise<void> {
  await store.checkIds({ threadId });
  checkText("withRunId", withRunId ?? "");
  await new Deletion(store, threadId, null).run(withRunId);
}

export function beingDeletedError(threadId: string): AgentmaticError {
  return new AgentmaticError("Unavailable", `Thread ${threadId} is being deleted. Retry shortly.`, {
    retryAfterMs: pollMs,
    details: { reason: "being-deleted" },
  });
}

class Deletion {
  readonly #store: StoreContext;
  readonly #threadId: string;
  /** Set for expiry: the thread is deleted only if unused since this time. */
  readonly #beforeMs: number | null;
  /** After a lost response, a deletion that we observe may be our own. */
  #responseLost = false;
  readonly #onLost: () => void = () => {
    this.#responseLost = true;
  };

  constructor(store: StoreContext, threadId: string, beforeMs: number | null) {
    this.#store = store;
    this.#threadId = threadId;
    this.#beforeMs = beforeMs;
  }

  /** Returns whether this call deleted the thread. Throws `ThreadBusy` for a busy thread, except during expiry. */
  async run(withRunId?: string): Promise<boolean> {
    const { client, statements } = this.#store;
    const parameters = [this.#threadId, this.#beforeMs, withRunId ?? null];
    const untilMs = client.clock.monotonicMs() + largeDeletionTimeoutMs;
    for (let tries = 0; tries < maxRaceRetries; ) {
      const [row = []] = await client.run(statements.deleteThread, parameters, { onLost: this.#onLost });
      const { verdict = "gone", activeRun, epoch, seq, tickets } = nameRow(deleteThreadFields, row);
      const seen = { epoch: Number(epoch), seq: Number(seq), tickets: Number(tickets), isHeld: activeRun !== null };
      if (verdict === "again") {
        tries += 1;
        continue;
      }
      if (verdict !== "large" && verdict !== "deleting") return this.#settle(verdict, activeRun);
      if (verdict === "large" && (await this.#deleteLarge(seen))) return true;
      // Leave the thread to the next expiry sweep.
      if (this.#beforeMs !== null && !this.#responseLost) return false;
      if (client.clock.monotonicMs() > untilMs) break;
      await client.pause(pollMs);
      // The ID may have been reused while we waited, and the new thread must not be deleted.
      if (!(await this.#hasOldData(seen))) return this.#responseLost;
    }
    throw new AgentmaticError(
      "Unavailable",
      `Could not delete thread ${this.#threadId} because of repeated concurrent access. Retry later.`,
    );
  }

  #settle(verdict: unknown, activeRun: unknown): boolean {
    if (verdict === "busy" && this.#beforeMs === null) checkIdle(this.#threadId, String(activeRun));
    return verdict === "ok" || (verdict === "gone" && this.#responseLost);
  }

  /** Returns false if the deletion rolled back because of a concurrent run, access or deletion. */
  async #deleteLarge(seen: ThreadCounters): Promise<boolean> {
    const { client, statements } = this.#store;
    const options: StatementOptions = {
      longRunning: true,
      limitMs: largeDeletionTimeoutMs + responseMarginMs,
      onLost: this.#onLost,
    };
    try {
      await client.run(statements.deleteLarge(this.#threadId, seen, this.#beforeMs), [], options);
      return true;
    } catch (error) {
      if (AgentmaticError.is(error) && error.details.sqlstate === threadInUseSqlState) return false;
      throw error;
    }
  }

  async #hasOldData({ epoch, tickets }: ThreadCounters): Promise<boolean> {
    const [row] = await this.#store.client.run(this.#store.statements.hasOldData, [this.#threadId, epoch, tickets]);
    return nameRow(["remains"], row).remains === true;
  }
}
