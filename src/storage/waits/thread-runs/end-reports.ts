/** Keeps a run's webhook and `onRunEnd` report pending through the changes that no worker makes. */

import type { Ports } from "../../../ports.ts";
import { isEnding, type RunRecord, type RunSpec } from "../../../run/run-record.ts";
import { expectReport, registerReport, reopenReport } from "../../../run/store/report-documents.ts";
import { confirmWebhook, expectWebhook } from "../../../run/store/webhook-documents.ts";
import type { Saver } from "../../checkpoint/saver.ts";

const listenersByStore: WeakMap<Saver, Set<(ended: RunRecord) => void>> = new WeakMap();

/**
 * A run with places gets its documents only when it passes the gate, or just before it ends in its line, so a backlog causes no
 * polling. Any coordinator may call this, even one without `onRunEnd`.
 */
export async function registerEndReports(saver: Saver, spec: RunSpec, ports: Ports): Promise<void> {
  if (!spec.places) return;
  await confirmWebhook(saver, spec, ports);
  if (spec.reportsEnd) await registerReport(saver, spec.runId, ports);
}

/**
 * Call this before a retry or a resume wakes a run. It writes nothing for a paused run, unless the resume has a webhook.
 *
 * @param host Has `registerReport` if it has an `onRunEnd`.
 * @param webhook The URL that the resume sets, if any.
 */
export async function renewEndReports(
  host: { readonly saver: Saver; readonly ports: Ports; readonly registerReport?: unknown },
  run: RunRecord,
  webhook?: string,
): Promise<void> {
  const { saver, ports } = host;
  const reopens = isEnding(run.state.status);
  if (reopens || webhook !== undefined) await expectWebhook(saver, run, ports, webhook);
  if (reopens) await reopenReport(saver, run, ports, host.registerReport !== undefined);
}

/** Call this before a paused or halted run is cancelled, so that its end is reported even if this process dies. */
export async function expectEndReports(saver: Saver, run: RunRecord, ports: Ports): Promise<void> {
  if (!run.state.pause) return await renewEndReports({ saver, ports }, run);
  await Promise.all([expectWebhook(saver, run, ports), expectReport(saver, run.spec.runId, ports)]);
}

/** Tells this process that new input has replaced a paused run. Other processes find out by polling. */
export function announceReplacedRun(saver: Saver, ended: RunRecord): void {
  for (const listener of listenersByStore.get(saver) ?? []) listener(ended);
}

/** Returns a function that removes the listener. */
export function onRunReplaced(saver: Saver, listener: (ended: RunRecord) => void): () => void {
  const listeners = listenersByStore.get(saver) ?? new Set();
  listenersByStore.set(saver, listeners.add(listener));
  return () => void listeners.delete(listener);
}
