/** Joins a worker's concurrent changes of one quota into one write, because separate writes would only conflict. */

import type { Ids } from "../../../ports.ts";
import { zoneOf } from "../../../run/ids.ts";
import type { DocumentKey } from "../../../run/store/collections.ts";
import { storeOf } from "../../../run/store/document-index.ts";
import { retryOnConflict } from "../../../run/store/document-scans-and-updates.ts";
import type { StoredDocument } from "../../../run/store/document-store-interface.ts";
import { applyQuotaChange, type Quota } from "../../../run/store/quota-document.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";

type Change<T = unknown> = (quota: Quota) => Promise<T>;

interface Waiter extends PromiseWithResolvers<unknown> {
  readonly change: Change;
}

interface LastWrite {
  readonly document: StoredDocument;
  /** False if another process had written the quota since this worker's previous write, and so will probably do it again. */
  readonly isUncontended: boolean;
}

const maxLastWrites = 1_000;

export class QuotaBatcher {
  readonly #saver: Saver;
  readonly #ids: Ids;
  /** Both maps are by zone and quota. This one has an entry while the quota is being written. */
  readonly #waiters: Map<string, Waiter[]> = new Map();
  readonly #lastWrites: Map<string, LastWrite> = new Map();

  constructor(saver: Saver, ids: Ids) {
    this.#saver = saver;
    this.#ids = ids;
  }

  /** Like `changeQuota`, in the zone of `runId`. Changes apply in call order. */
  change<T>(runId: string, key: DocumentKey, change: Change<T>): Promise<T> {
    const name = `${zoneOf(runId)} ${key}`;
    const store = storeOf<Saver>(this.#saver, runId);
    const waiter = { change, ...Promise.withResolvers<unknown>() };
    const waiters = this.#waiters.get(name);
    if (waiters) waiters.push(waiter);
    else void this.#drain(name, store, key, [waiter]);
    return waiter.promise as Promise<T>;
  }

  async #drain(name: string, store: Saver, key: DocumentKey, waiters: Waiter[]): Promise<void> {
    this.#waiters.set(name, waiters);
    while (waiters.length > 0) {
      const batch = waiters.splice(0);
      try {
        const outcomes = await this.#write(name, store, key, (quota) => applyInOrder(batch, quota));
        for (const [index, { resolve }] of batch.entries()) resolve(outcomes[index]);
      } catch (thrown) {
        for (const { reject } of batch) reject(thrown);
      }
    }
    this.#waiters.delete(name);
  }

  /** Starts from this worker's last write, which saves a read. The compare-and-set checks that copy (P32). */
  #write<T>(name: string, store: Saver, key: DocumentKey, change: Change<T>): Promise<T> {
    const last = this.#lastWrites.get(name);
    this.#lastWrites.delete(name);
    let copy = last?.isUncontended ? last.document : undefined;
    const attempt = async (): Promise<T> => {
      const stored = copy ?? (await store.getDocument(key));
      const isCopy = copy !== undefined;
      copy = undefined;
      const { result, document } = await applyQuotaChange(store, this.#ids, key, stored, change);
      // Without a write, nothing has checked the copy.
      if (document === stored) return isCopy ? await attempt() : result;
      const isUncontended = !last || stored?.version === last.document.version;
      if (document) this.#lastWrites.set(name, { document, isUncontended });
      if (this.#lastWrites.size > maxLastWrites) this.#lastWrites.delete(this.#lastWrites.keys().next().value!);
      return result;
    };
    return retryOnConflict(attempt);
  }
}

/** Returns settled promises, so that a change that fails does not fail the others. */
async function applyInOrder(batch: readonly Waiter[], quota: Quota): Promise<Promise<unknown>[]> {
  const outcomes: Promise<unknown>[] = [];
  for (const { change } of batch) {
    const outcome = change(quota);
    outcomes.push(outcome);
    await outcome.catch(() => undefined);
  }
  return outcomes;
}
