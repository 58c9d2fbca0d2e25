/** Keeps a run's webhook and `onRunEnd` report pending through the changes that no worker makes. */

import type { Ports } from "../../../ports.ts";
import { placesOf } from "../../../run/run-places.ts";
import { isEnding, type RunRecord, type RunSpec, type RunState } from "../../../run/run-record.ts";
import { expectReport, registerReport, reopenReport } from "../../../run/store/report-documents.ts";
import { confirmWebhook, expectWebhook } from "../../../run/store/webhook-documents.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { leaveLinesAround } from "../lines/leave-lines.ts";
import { announceThreadChange } from "../thread-watchers.ts";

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

/**
 * Stores the end of a paused run, so that it is reported and its permits pass on even if this process dies. Returns undefined if `run`
 * is out of date.
 */
export async function storeEndOfPause(
  saver: Saver,
  run: RunRecord,
  state: RunState,
  ports: Ports,
): Promise<RunRecord | undefined> {
  await Promise.all([expectWebhook(saver, run, ports), expectReport(saver, run.spec.runId, ports)]);
  let ended: RunRecord | undefined;
  await leaveLinesAround(saver, ports, placesOf(run).length > 0 ? [run] : [], async () => {
    ended = await saver.waits.replaceRun(run, { state });
  });
  if (!ended) return undefined;
  announceThreadChange(saver, run.spec.threadId);
  for (const listener of listenersByStore.get(saver) ?? []) listener(ended);
  return ended;
}

/** Calls `listener` when this process has ended a paused run. Other processes find out by polling. Returns a function that removes it. */
export function onPauseEnded(saver: Saver, listener: (ended: RunRecord) => void): () => void {
  const listeners = listenersByStore.get(saver) ?? new Set();
  listenersByStore.set(saver, listeners.add(listener));
  return () => void listeners.delete(listener);
}
