/**
 * Stores the documents that mark a run's webhook or `onRunEnd` as pending. Processes poll these documents, so a run with places gets them
 * only when it passes the gate, or just before it ends in its line. A backlog therefore causes no polling.
 */

import { AgentmaticError } from "../../../../errors.ts";
import type { Ports } from "../../../../ports.ts";
import type { RunSpec } from "../../../../run/run-record.ts";
import { confirmWebhook } from "../../../../run/store/webhook-documents.ts";
import type { Saver } from "../../../../storage/checkpoint/saver.ts";
import { replaceDocument } from "../../../../storage/retention/collections/declared-documents.ts";

/** How long a report is left to one process: at first to the run's coordinator, and then to the one that has begun it. */
export const reportLeaseMs = 30_000;

/** Creates the documents that are missing. Any coordinator may call this, even one without `onRunEnd`. */
export async function registerEndReports(saver: Saver, spec: RunSpec, ports: Ports): Promise<void> {
  if (!spec.places) return;
  await confirmWebhook(saver, spec, ports);
  if (!spec.reportsEnd) return;
  const nowMs = ports.clock.wallMs();
  const value = new TextEncoder().encode(
    JSON.stringify({ format: 1, value: { tries: 0, nextMs: nowMs + reportLeaseMs } }),
  );
  const write = { key: `report/${spec.runId}`, version: ports.ids.next(), value } as const;
  await replaceDocument(saver, undefined, write, nowMs).catch((thrown: unknown) => {
    if (!AgentmaticError.is(thrown, "Conflict")) throw thrown;
  });
}
