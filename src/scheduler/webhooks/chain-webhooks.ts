/** Decides which runs of a chain are reported, so that the last webhook states the outcome of the work. */

import type { Ports } from "../../ports.ts";
import { isHeldRun, linkKindOf } from "../../run/chain-links.ts";
import { isTerminal, type RunRecord } from "../../run/run-record.ts";
import { type HeldWebhook, storeWebhook, type Webhook } from "../../run/store/webhook-documents.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import {
  currentRunOf,
  readChain,
  readLatestRun,
  readNextRun,
  readThreadRuns,
} from "../../storage/waits/chain/read-chain.ts";
import { DocumentCollection } from "../documents/document-collection.ts";
import type { WebhookRoute } from "./webhooks.ts";

export class ChainWebhooks {
  readonly #saver: Saver;
  readonly #ports: Ports;
  readonly #held: DocumentCollection<HeldWebhook>;
  readonly #pending: DocumentCollection<Webhook>;

  constructor(saver: Saver, ports: Ports) {
    this.#saver = saver;
    this.#ports = ports;
    this.#held = new DocumentCollection(saver, ports, "heldwebhook");
    this.#pending = new DocumentCollection(saver, ports, "webhook");
  }

  /** Says what to do with the webhook of a run that has ended. */
  async route(webhook: Webhook): Promise<WebhookRoute> {
    const run = await this.#saver.getRun(webhook.runId);
    if (!run || isHeldRun(run)) return "drop";
    const { createdAtMs, chain } = run.spec;
    const url = run.spec.webhook ?? ((webhook.createdAtMs ?? createdAtMs) === createdAtMs ? webhook.url : undefined);
    if (url === undefined) return "drop";
    const previous = chain && (await this.#saver.getRun(chain.after));
    // A cancellation can end a queued run before the run ahead of it has ended.
    if (previous && !isTerminal(previous.state.status)) return "later";
    if (await this.#reportsNothing(run, previous)) return "drop";
    if (run.state.status === "interrupted") await this.#hold(run, url);
    return (await this.#isOutdated(run, url)) ? "drop" : { url, after: chain?.after };
  }

  /** Marks a final report as due if the run's work is paused and other work has taken its thread. Returns the paused run. */
  async storeIfReplaced(runId: string): Promise<RunRecord | undefined> {
    const run = await this.#saver.getRun(runId);
    const paused = run && (await readLatestRun(this.#saver, run));
    if (paused?.state.status !== "interrupted" || paused.spec.webhook === undefined) return undefined;
    const { spec, ticket } = paused;
    const ended = (await readThreadRuns(this.#saver, spec.threadId)).filter(({ state }) => isTerminal(state.status));
    const current = currentRunOf(ended);
    if (!current || current.ticket <= ticket || current.spec.runId === spec.runId) return undefined;
    await storeWebhook(this.#saver, { runId: spec.runId, url: paused.spec.webhook, replaced: true }, this.#ports);
    return paused;
  }

  /** Gives a held URL to the run's successor, if that was admitted without it. Call this once the pause is over. */
  async passOn(run: RunRecord): Promise<void> {
    const entry = run.spec.webhook === undefined && (await this.#held.get(run.spec.runId));
    if (!entry) return;
    const next = entry.value.createdAtMs === run.spec.createdAtMs && (await readNextRun(this.#saver, run));
    if (next && next.spec.webhook === undefined && !(await this.#pending.get(next.spec.runId)))
      await storeWebhook(this.#saver, { runId: next.spec.runId, url: entry.value.url }, this.#ports);
    await this.#held.remove(entry);
  }

  /** True for a rejected answer, a wake run that lost a race and a second cancellation, unless the URL is their own. */
  async #reportsNothing(run: RunRecord, previous: RunRecord | undefined): Promise<boolean> {
    const { spec, state } = run;
    const link = linkKindOf(spec);
    if (!link || state.status === "succeeded" || state.status === "interrupted") return false;
    if (link === "wake" && previous?.state.status === "cancelled") return true;
    if (link !== "wake" && spec.webhook !== previous?.spec.webhook) return false;
    return (await readChain(this.#saver, run)).length === 0;
  }

  /** Whether a later run has been reported, so that this report would arrive after the newer one. */
  async #isOutdated(run: RunRecord, url: string): Promise<boolean> {
    const { spec, state, ticket } = await readLatestRun(this.#saver, run);
    if (ticket === run.ticket || spec.webhook !== url || !isTerminal(state.status)) return false;
    if (state.status === "cancelled" && run.state.status === "cancelled") return false;
    return (await this.#pending.get(spec.runId))?.value.tries !== 0;
  }

  /**
   * Keeps the URL for the next run of the chain, which cannot inherit it from a record that lacks it. Release 0.2 stored no URL
   * in a record, and a repeated `submit` that adds a webhook cannot change the record.
   */
  async #hold(run: RunRecord, url: string): Promise<void> {
    const { runId, createdAtMs, webhook } = run.spec;
    if (webhook !== undefined) return;
    await this.#held.put(runId, { url, createdAtMs }, (await this.#held.get(runId)) ?? null);
    // The process that admitted the successor may have looked for the URL too early.
    if (await readNextRun(this.#saver, run)) await this.passOn(run);
  }
}
