/**
 * Passes a run's webhook on to its wake run. During the wait the URL is held outside the polled collection, so that waiting
 * runs cost no queries.
 */
import type { Ports } from "../../ports.ts";
import type { RunSpec } from "../../run/run-record.ts";
import type { DocumentStore } from "../../run/store/document-store-interface.ts";
import { wakeRunId } from "../../waits/wake-run-request.ts";
import { DocumentCollection } from "../document-collection.ts";

interface HeldWebhook {
  readonly url: string;
  /** Tells the run apart from a later one that reuses its ID after the thread was deleted. */
  readonly createdAtMs: number;
}

export class WaitingRunWebhooks {
  readonly #held: DocumentCollection<HeldWebhook>;
  readonly #pending: DocumentCollection<object>;

  constructor(documents: DocumentStore, ports: Ports) {
    this.#held = new DocumentCollection(documents, ports, "heldwebhook");
    this.#pending = new DocumentCollection(documents, ports, "webhook");
  }

  /** Afterwards, check whether the wake run exists: the process that started it may have looked for this webhook too early. */
  async hold({ runId, createdAtMs }: RunSpec, url: string): Promise<void> {
    await this.#held.put(runId, { url, createdAtMs }, (await this.#held.get(runId)) ?? null);
  }

  /** Registers the run's held webhook, if it has one, for its wake run. That run must already be admitted. */
  async passOn({ runId, createdAtMs }: RunSpec): Promise<void> {
    const entry = await this.#held.get(runId);
    if (!entry) return;
    const nextRunId = wakeRunId(runId);
    if (entry.value.createdAtMs === createdAtMs)
      await this.#pending.put(nextRunId, { runId: nextRunId, url: entry.value.url, tries: 0, nextMs: 0 }, null);
    await this.#held.remove(entry);
  }

  /** Deletes the held webhook of a run that will have no wake run. */
  async discard(runId: string): Promise<void> {
    const entry = await this.#held.get(runId);
    if (entry) await this.#held.remove(entry);
  }
}
