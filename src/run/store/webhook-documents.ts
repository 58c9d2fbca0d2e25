/** The documents that mark a run's webhook as undelivered. The URL that counts is the one in the run record. */
import type { Ports } from "../../ports.ts";
import type { RunSpec } from "../run-record.ts";
import type { DocumentKey } from "./collections.ts";
import { type IndexFields, writeIndexedDocument } from "./document-index.ts";
import { readDocumentVersion, retryOnConflict } from "./document-scans-and-updates.ts";
import { type DocumentStore, readDocument } from "./document-store-interface.ts";
import type { RunStore } from "./run-store-interface.ts";

export const webhookPrefix = "webhook/";

export interface Webhook {
  readonly runId: string;
  /** Run records that were stored before release 0.3 do not have it. */
  readonly url: string;
  /** Identifies the submission that wrote this. Another one may have won the run ID. */
  readonly createdAtMs?: number;
  /** Reports a paused run a second time, as cancelled, because new input has replaced its question. */
  readonly replaced?: true | undefined;
  /** The number of delivery attempts so far. `problem` describes the last failure. */
  readonly tries: number;
  readonly problem?: string;
  /**
   * Wall-clock time of the next attempt. Before the first attempt, the time at which the entry expires if it has no
   * run.
   */
  readonly nextMs: number;
}

/** Keeps the URL during a wait, if the run record lacks it as those of release 0.2 do. */
export interface HeldWebhook {
  readonly url: string;
  /** Tells the run apart from a later one that reuses its ID after the thread was deleted. */
  readonly createdAtMs: number;
}

/** A webhook whose run was never accepted is deleted after this long. */
const orphanMs = 60 * 60 * 1_000;

/** Before the first attempt a webhook is always due, because its run may end at any time. */
export function webhookIndexFields({ tries, nextMs }: Partial<Webhook>): IndexFields {
  return { dueMs: tries && Number.isFinite(nextMs) ? nextMs : 0 };
}

/** Call this before admitting a run, so that a crash cannot lose its webhook. */
export async function registerWebhook(store: DocumentStore & RunStore, spec: RunSpec, ports: Ports): Promise<void> {
  const { runId, webhook: url } = spec;
  if (url === undefined) return;
  const existing = (await store.getRun(runId))?.spec;
  if (existing) {
    // A repeated submission may add a webhook, but not change one.
    if (existing.webhook !== undefined || existing.inputHash !== spec.inputHash) return;
    if (await readDocumentVersion(store, `webhook/${runId}`)) return;
  }
  await storeWebhook(store, { runId, url, createdAtMs: (existing ?? spec).createdAtMs }, ports);
}

/** Call this between a run's admission and its start. A failover may have kept the run and lost its webhook (P32). */
export async function confirmWebhook(store: DocumentStore, spec: RunSpec, ports: Ports): Promise<void> {
  const { runId, webhook: url, createdAtMs } = spec;
  if (url !== undefined && !(await readDocumentVersion(store, `webhook/${runId}`)))
    await storeWebhook(store, { runId, url, createdAtMs }, ports);
}

/** Marks a webhook as undelivered, replacing what another submission with the run's ID left. */
export async function storeWebhook(
  store: DocumentStore,
  target: Pick<Webhook, "runId" | "url" | "createdAtMs" | "replaced">,
  { clock, ids }: Ports,
): Promise<void> {
  const key: DocumentKey = `webhook/${target.runId}`;
  const webhook: Webhook = { ...target, tries: 0, nextMs: clock.wallMs() + orphanMs };
  const value = new TextEncoder().encode(JSON.stringify({ format: 1, value: webhook }));
  await retryOnConflict(async () => {
    const expected = (await readDocumentVersion(store, key)) ?? null;
    const change = {
      fields: webhookIndexFields(webhook),
      previous: webhookIndexFields(webhook),
      nowMs: clock.wallMs(),
    };
    await writeIndexedDocument(store, { key, value, expected, version: ids.next() }, change);
  });
}

export async function readHeldWebhook(
  store: DocumentStore,
  { runId, createdAtMs }: RunSpec,
): Promise<string | undefined> {
  const document = await store.getDocument(`heldwebhook/${runId}`);
  const held = document && (readDocument(document).value as HeldWebhook | undefined);
  return held?.createdAtMs === createdAtMs ? held.url : undefined;
}
