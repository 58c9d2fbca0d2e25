/**
 * The document that marks a run's webhook as pending. It lasts from the run's admission until its ending is reported, and so covers
 * each of its pauses too. The URL that counts is the one in the run record.
 */

import type { Ports } from "../../ports.ts";
import { replacedError } from "../run-places.ts";
import { awaitsItsTurn, isEnding, isTerminal, noteOf, type RunRecord, type RunSpec } from "../run-record.ts";
import { type IndexFields, updateIndexedValue } from "./document-index.ts";
import { readDocumentVersion } from "./document-scans-and-updates.ts";
import { type DocumentStore, readDocument } from "./document-store-interface.ts";
import { countReopenings, orphanMs, type PolledReport, reportLeaseMs } from "./idle-reports.ts";
import type { RunStore } from "./run-store-interface.ts";

export const webhookPrefix = "webhook/";

/** A pause or an ending of a run. */
export interface Stop {
  /** The `webhook-id` of its report. */
  readonly id: string;
  /** Starts at 1, and rises with each wake-up and reopening. */
  readonly since: number;
  readonly isPause: boolean;
}

/** `nextMs` is the wall-clock time of the next attempt or check. Before the first, the document then expires if it has no run. */
export interface Webhook extends PolledReport {
  readonly runId: string;
  /** A record lacks it if a repeated `submit` has added the webhook, or if a release before 0.3 stored the run. */
  readonly url: string;
  /** Identifies the submission that wrote this. Another one may have won the run ID. */
  readonly createdAtMs?: number | undefined;
  /** Describes the last failed attempt. */
  readonly problem?: string | undefined;
  /** The stop that the attempts are for. Without `tries`, it has been delivered or given up. */
  readonly stop?: Stop | undefined;
  /** Set before the run is reopened, to the number of its reopenings after that. */
  readonly reopenings?: number | undefined;
  /** Set while the run is idle, and has nothing to report. */
  readonly isPostponed?: true | undefined;
}

/** A webhook without a failed attempt is always due unless it is postponed, because its run may end at any time. */
export function webhookIndexFields({ tries, nextMs, isPostponed }: Partial<Webhook>): IndexFields {
  return { dueMs: (tries || isPostponed) && Number.isFinite(nextMs) ? nextMs : 0 };
}

/** Returns the stop at which the run is, or undefined if it is at work. It returns `last` itself if the run is still there. */
export function stopOf({ spec, state }: RunRecord, last: Stop | undefined): Stop | undefined {
  if (!isTerminal(state.status)) return undefined;
  const [since, isPause] = [(state.woken?.attempt ?? 1) + countReopenings({ state }), state.status === "interrupted"];
  const { formerRecords = [] } = noteOf(state);
  if (awaitsItsTurn(state)) return undefined;
  if (last?.since === since && last.isPause === isPause) return last;
  // The run has refused an answer, and still asks the same.
  if (isPause && last?.isPause && state.outcome?.error) return last;
  const wakeUps = since - 1 + formerRecords.length;
  const id = wakeUps > 0 ? `${spec.runId}~wake${wakeUps}` : spec.runId;
  if (last?.since !== since) return { id, since, isPause };
  const isReplaced = state.outcome?.error?.details?.reason === replacedError.details!.reason;
  return { id: `${id}~${isReplaced ? "replaced" : "cancelled"}`, since, isPause };
}

/** False for a paused run whose pause has been reported, although it keeps its document. */
export async function hasUndeliveredWebhook(store: DocumentStore, run: RunRecord): Promise<boolean> {
  const document = await store.getDocument(webhookPrefix + run.spec.runId);
  if (!document || !run.state.pause) return document !== undefined;
  const { tries, stop } = (readDocument(document).value ?? {}) as Partial<Webhook>;
  return Boolean(tries) || stopOf(run, stop) !== stop;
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

/**
 * Call this between a run's admission or wake-up and its start. It undoes a postponement, and restores a document that a failover has
 * lost (P32).
 */
export async function confirmWebhook(
  store: DocumentStore,
  { runId, webhook: url, createdAtMs }: Pick<RunSpec, "runId" | "webhook" | "createdAtMs">,
  ports: Ports,
): Promise<void> {
  if (url === undefined) return;
  await updateWebhook(store, runId, ports, (stored) => {
    if (!stored) return { runId, url, createdAtMs, tries: 0, nextMs: ports.clock.wallMs() + orphanMs };
    return stored.isPostponed && { ...stored, isPostponed: undefined };
  });
}

/**
 * Call this before a run that is paused or has ended is changed, so that its next stop is reported even after a crash.
 *
 * @param resumeUrl The webhook of a resume. It is called only once the run has accepted that resume, and has the URL in its record.
 */
export function expectWebhook(store: DocumentStore, run: RunRecord, ports: Ports, resumeUrl?: string): Promise<void> {
  const { runId, webhook: url = resumeUrl } = run.spec;
  const nowMs = ports.clock.wallMs();
  const expected = {
    expectedUntilMs: nowMs + reportLeaseMs,
    ...(isEnding(run.state.status) && { reopenings: countReopenings(run) + 1 }),
  };
  return updateWebhook(store, runId, ports, (stored) => {
    if (stored) return { ...stored, isPostponed: undefined, ...expected };
    if (url === undefined) return undefined;
    return { runId, url, createdAtMs: 0, tries: 0, nextMs: nowMs, stop: stopOf(run, undefined), ...expected };
  });
}

/** Marks a webhook as undelivered, replacing what another submission with the run's ID left. */
export function storeWebhook(
  store: DocumentStore,
  target: Pick<Webhook, "runId" | "url" | "createdAtMs">,
  ports: Ports,
): Promise<void> {
  return updateWebhook(store, target.runId, ports, () => ({
    ...target,
    tries: 0,
    nextMs: ports.clock.wallMs() + orphanMs,
  }));
}

function updateWebhook(
  store: DocumentStore,
  runId: string,
  ports: Ports,
  change: (stored: Webhook | undefined) => Webhook | undefined,
): Promise<void> {
  return updateIndexedValue(store, `webhook/${runId}`, ports, webhookIndexFields, change);
}
