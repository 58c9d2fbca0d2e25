/** A run's undelivered webhook is a document named after the run. */
import { AgentmaticError } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import { type IndexFields, writeIndexedDocument, type ZonedDocuments } from "./document-index.ts";

export const webhookPrefix = "webhook/";

export interface Webhook {
  readonly runId: string;
  readonly url: string;
  /** The number of delivery attempts so far. `problem` describes the last failure. */
  readonly tries: number;
  readonly problem?: string;
  /**
   * Wall-clock time of the next attempt. Before the first attempt, the time at which the entry expires if it has no
   * run.
   */
  readonly nextMs: number;
}

/** Before the first attempt a webhook is always due, because its run may end at any time. */
export function webhookIndexFields({ tries, nextMs }: Partial<Webhook>): IndexFields {
  return { dueMs: tries && Number.isFinite(nextMs) ? nextMs : 0 };
}

/** Stores a webhook for any coordinator to deliver. Returns false if the run already has one. */
export async function createWebhook(
  store: ZonedDocuments,
  webhook: Webhook,
  { clock, ids }: Pick<Ports, "clock" | "ids">,
): Promise<boolean> {
  const value = new TextEncoder().encode(JSON.stringify({ format: 1, value: webhook }));
  const change = { fields: webhookIndexFields(webhook), previous: undefined, nowMs: clock.wallMs() };
  try {
    await writeIndexedDocument(
      store,
      { key: `${webhookPrefix}${webhook.runId}`, version: ids.next(), expected: null, value },
      change,
    );
    return true;
  } catch (thrown) {
    if (AgentmaticError.is(thrown, "Conflict")) return false;
    throw thrown;
  }
}
