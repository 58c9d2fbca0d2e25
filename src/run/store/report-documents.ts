/** The document that marks a run's reports for `onRunEnd` as pending. It lasts from the run's admission until its ending is reported. */

import type { ErrorValue } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import { hashJson } from "../request/metadata.ts";
import { isReplacedRun, replacedError } from "../run-places.ts";
import { currentGraph, isEnding, noteOf, type RunRecord, type RunStatus } from "../run-record.ts";
import { updateIndexedValue } from "./document-index.ts";
import type { DocumentStore } from "./document-store-interface.ts";
import { countReopenings, type PolledReport, reportLeaseMs } from "./idle-reports.ts";

/** What a report needs of the run's record at one ending, because a retry overwrites it. */
export interface Ending {
  readonly reportId: string;
  readonly status: Extract<RunStatus, "succeeded" | "failed" | "cancelled" | "dead">;
  readonly version: string;
  /** Stored only once the run is being reopened. */
  readonly error?: ErrorValue | undefined;
  /** The model calls of the attempts from `firstAttempt` to `lastAttempt` count. */
  readonly firstAttempt: number;
  readonly lastAttempt: number;
  /** When the run was submitted or last reopened. */
  readonly sinceMs: number;
  /** Stored at the first try, because expiry may delete model calls before a repeat. */
  readonly usage?: Readonly<Record<"calls" | "inputTokens" | "outputTokens" | "cost", number>> | undefined;
}

/** `nextMs` is the wall-clock time from which a poll may act on it. */
export interface PendingReport extends PolledReport {
  /** The endings that have yet to be delivered. */
  readonly endings?: readonly Ending[] | undefined;
  /** The ending that comes next follows this many reopenings. Null if the run's last ending is in `endings`. Default: 0. */
  readonly awaits?: number | null | undefined;
}

/** These limits keep the document within the store's limit, although `onRunEnd` keeps failing while the run is retried. */
const maxEndings = 50;
const maxEndingsChars = 15_000;
const maxShortMessageChars = 100;

/** Returns undefined unless the run has ended. */
export function endingOf(run: RunRecord): Ending | undefined {
  const { spec, state } = run;
  const { status, attempt } = state;
  if (!isEnding(status)) return undefined;
  const { reopened, formerRecords = [] } = noteOf(state);
  const former = formerRecords.at(-1);
  // A migrated run that has not continued keeps the ID that its last record had.
  const isAsMigrated = former && state.woken?.atMs === former.atMs && (reopened?.atMs ?? 0) <= former.atMs;
  const round = reopened || former ? [reopened?.count ?? 0] : [];
  return {
    reportId: hashJson(isAsMigrated ? [former.runId, former.atMs] : [spec.runId, spec.createdAtMs, ...round], 24),
    status,
    version: currentGraph(run).version,
    error: status === "cancelled" && isReplacedRun(run) ? replacedError : state.outcome?.error,
    firstAttempt: reopened?.attempt ?? 1,
    lastAttempt: attempt,
    sinceMs: reopened?.atMs ?? spec.createdAtMs,
  };
}

/** Whether the run's next or current ending is not among the document's endings yet, and has not been delivered. */
export function awaitsEnding({ awaits = 0 }: PendingReport, run: RunRecord): boolean {
  return awaits !== null && countReopenings(run) >= awaits;
}

/** Call this before a run is admitted, and when it wakes. It creates the document, or undoes its postponement. */
export function registerReport(store: DocumentStore, runId: string, ports: Ports): Promise<void> {
  const nextMs = ports.clock.wallMs() + reportLeaseMs;
  return updateReport(store, runId, ports, (stored) => {
    if (!stored) return { tries: 0, nextMs };
    return stored.tries === 0 && stored.nextMs > nextMs ? { ...stored, nextMs } : undefined;
  });
}

/** Call this before a paused run is ended. It makes the run's document due, if there is one. */
export function expectReport(store: DocumentStore, runId: string, ports: Ports): Promise<void> {
  const nowMs = ports.clock.wallMs();
  return updateReport(
    store,
    runId,
    ports,
    (stored) =>
      stored && { ...stored, expectedUntilMs: nowMs + reportLeaseMs, ...(!stored.tries && { nextMs: nowMs }) },
  );
}

/**
 * Call this before an ended run is reopened. It keeps that ending if it has not been delivered, and awaits the next one.
 *
 * @param creates Whether this process has an `onRunEnd`.
 */
export function reopenReport(store: DocumentStore, run: RunRecord, ports: Ports, creates: boolean): Promise<void> {
  const [ending, awaits, nowMs] = [endingOf(run), countReopenings(run) + 1, ports.clock.wallMs()];
  return updateReport(store, run.spec.runId, ports, (stored) => {
    if (!stored)
      return creates ? { tries: 0, nextMs: nowMs + reportLeaseMs, awaits, expectedUntilMs: nowMs } : undefined;
    // A concurrent request has done this.
    if (!ending || (stored.awaits ?? 0) > awaits) return undefined;
    const listed = (stored.endings ?? []).map((each) =>
      each.reportId === ending.reportId ? { ...each, ...ending } : each,
    );
    const endings = shorten(awaitsEnding(stored, run) ? [...listed, ending] : listed);
    return { ...stored, endings, awaits, expectedUntilMs: nowMs, ...(!stored.tries && { nextMs: nowMs }) };
  });
}

/** `change` returns undefined to leave the document as it is, and null to delete it. */
export function updateReport(
  store: DocumentStore,
  runId: string,
  ports: Ports,
  change: (stored: PendingReport | undefined) => PendingReport | null | undefined,
): Promise<void> {
  return updateIndexedValue(store, `report/${runId}`, ports, ({ nextMs }) => ({ dueMs: nextMs }), change);
}

function shorten(endings: readonly Ending[]): readonly Ending[] {
  if (JSON.stringify(endings).length <= maxEndingsChars) return endings;
  return endings.slice(-maxEndings).map(({ error, ...ending }) => ({
    ...ending,
    error: error && { code: error.code, message: error.message.slice(0, maxShortMessageChars) },
  }));
}
