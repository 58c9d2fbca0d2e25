/** Threads that go as a whole: by their id, or by their age (docs/decisions/0026). */
import { compareCodePoints } from "../../src/checkpoint/order.ts";
import { checkIdle, checkLimit } from "../../src/checkpoint/refusals.ts";
import { type ExpireRequest, threadQueryMax } from "../../src/checkpoint/saver.ts";
import { AgentmaticError } from "../../src/errors.ts";
import { answerMarginMs } from "./client.ts";
import { gaveWay, type Large, largeLimitMs } from "./deletion-statements.ts";
import { checkText, wholeMs } from "./literals.ts";
import { hourMs } from "./migrations.ts";
import { againMax } from "./runs.ts";
import type { Store } from "./store.ts";

/** Threads that `expire` deletes at the same time. */
const expireLanes = 4;
/** Of at least so many of the oldest threads the lowest ids go first, as in the other stores. */
const candidatesMin = 100;
/** Between two looks at a thread whose deletion has to wait for another. */
const pollMs = 200;

export async function expire(store: Store, { beforeMs, limit }: ExpireRequest): Promise<readonly string[]> {
  checkLimit(limit, threadQueryMax);
  await store.ready();
  // Times are whole: what lies before this one lies before the next whole one.
  const before = wholeMs(Math.ceil(beforeMs));
  const most = Math.max(limit, candidatesMin);
  const rows = await store.client.run(store.statements.idle, [before, Math.floor(before / hourMs), most]);
  const candidates = rows.map(([threadId]) => String(threadId));
  const idle = candidates.sort(compareCodePoints).slice(0, limit);
  const gone = new Set<string>();
  const queue = idle.values();
  const lane = async () => {
    for (const threadId of queue) if (await new Deletion(store, threadId, before).run()) gone.add(threadId);
  };
  await Promise.all(Array.from({ length: expireLanes }, lane));
  return idle.filter((threadId) => gone.has(threadId));
}

export async function deleteThread(store: Store, threadId: string, withRunId?: string): Promise<void> {
  await store.checkIds({ threadId });
  checkText("withRunId", withRunId ?? "");
  await new Deletion(store, threadId, null).run(withRunId);
}

export function beingDeleted(threadId: string): AgentmaticError {
  return new AgentmaticError("Unavailable", `thread ${threadId} is being deleted`, { retryAfterMs: pollMs });
}

class Deletion {
  readonly #store: Store;
  readonly #threadId: string;
  /** Of an expiry: only where the thread was not used since. */
  readonly #beforeMs: number | null;
  /** An answer was lost: what is found gone, or being deleted, may be so by this very call. */
  #isLost = false;
  readonly #onLost: () => void = () => {
    this.#isLost = true;
  };

  constructor(store: Store, threadId: string, beforeMs: number | null) {
    this.#store = store;
    this.#threadId = threadId;
    this.#beforeMs = beforeMs;
  }

  /** Whether this call has deleted the thread. Throws `ThreadBusy`, but not for an expiry. */
  async run(withRunId?: string): Promise<boolean> {
    const { client, statements } = this.#store;
    const parameters = [this.#threadId, this.#beforeMs, withRunId ?? null];
    const untilMs = client.clock.monotonicMs() + largeLimitMs;
    for (let tries = 0; tries < againMax; ) {
      const [row = []] = await client.run(statements.deleteThread, parameters, { onLost: this.#onLost });
      const [verdict = "gone", activeRun, epoch, seq, tickets] = row;
      const seen = { epoch: Number(epoch), seq: Number(seq), tickets: Number(tickets) };
      if (verdict === "again") {
        tries += 1;
        continue;
      }
      if (verdict !== "large" && verdict !== "deleting") return this.#settle(verdict, activeRun);
      if (verdict === "large" && (await this.#large(seen))) return true;
      // The next sweep finds it again.
      if (this.#beforeMs !== null && !this.#isLost) return false;
      if (client.clock.monotonicMs() > untilMs) break;
      await client.pause(pollMs);
      // Much time may have passed: a thread that was begun anew under this id is not the one that was meant.
      if (!(await this.#remains(seen))) return this.#isLost;
    }
    throw new AgentmaticError(
      "Unavailable",
      `thread ${this.#threadId}: others were in the way of its deletion, again and again`,
    );
  }

  #settle(verdict: unknown, activeRun: unknown): boolean {
    if (verdict === "busy" && this.#beforeMs === null) checkIdle(this.#threadId, String(activeRun));
    return verdict === "ok" || (verdict === "gone" && this.#isLost);
  }

  /** False where it gave way to somebody: a run, a reader, or another deletion. */
  async #large(seen: Large): Promise<boolean> {
    const { client, statements } = this.#store;
    const options = { aside: true, limitMs: largeLimitMs + answerMarginMs, onLost: this.#onLost };
    try {
      await client.run(statements.deleteLarge(this.#threadId, seen, this.#beforeMs), [], options);
      return true;
    } catch (error) {
      if (AgentmaticError.is(error) && error.details.sqlstate === gaveWay) return false;
      throw error;
    }
  }

  async #remains({ epoch, tickets }: Large): Promise<boolean> {
    const [row] = await this.#store.client.run(this.#store.statements.remains, [this.#threadId, epoch, tickets]);
    return row?.[0] === true;
  }
}
