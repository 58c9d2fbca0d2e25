/**
 * Calls an application's `onRunEnd` at least once for each ending of a run. A document is stored before the run and deleted after
 * its report, so any coordinator can repeat a report that a crash or an error has cut short.
 */

import type { CoordinatorCore } from "../../cluster/coordinator/coordinator-core.ts";
import { AgentmaticError } from "../../errors.ts";
import { jobIntervalsMs } from "../../run/background-job.ts";
import { anyone, isEnding, type RunRecord, type RunSpec } from "../../run/run-record.ts";
import { documentName } from "../../run/store/collections.ts";
import { nextIdleCheckMs, orphanMs, reportLeaseMs } from "../../run/store/idle-reports.ts";
import {
  awaitsEnding,
  type Ending,
  endingOf,
  type PendingReport,
  registerReport,
  updateReport,
} from "../../run/store/report-documents.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { onRunReplaced } from "../../storage/waits/thread-runs/end-reports.ts";
import { backoffDelayMs } from "../../util/backoff.ts";
import { Semaphore } from "../../util/concurrency/semaphore.ts";
import { outsideRequest } from "../../util/outside-request.ts";
import { orTimeout } from "../../util/stream-keepalive.ts";
import { DocumentCollection, type DocumentEntry } from "../documents/document-collection.ts";
import { DueDocuments } from "../documents/due-documents.ts";
import { deliveryBackoff, maxDeliveryAttempts } from "../webhooks/delivery-queue.ts";
import { type EndedRun, type OnRunEnd, readEndedRun } from "./read-ended-runs.ts";

/** Beyond this many unfinished reports, the others wait for a poll. */
const maxPendingReports = 10_000;
/** Adding up the usage reads the run's commits, which must not starve other runs of connections. */
const maxConcurrentReads = 4;
const maxCloseWaitMs = 10_000;

export class RunEndReporter {
  readonly #coordinator: CoordinatorCore;
  readonly #onRunEnd: OnRunEnd;
  readonly #reports: DocumentCollection<PendingReport>;
  readonly #due: DueDocuments;
  readonly #stopListening: () => void;
  /** By run ID. */
  readonly #pending: Map<string, Promise<void>> = new Map();
  readonly #reads: Semaphore = new Semaphore({
    permits: maxConcurrentReads,
    maxWaiting: maxPendingReports,
    resource: "the store",
  });

  constructor(coordinator: CoordinatorCore, onRunEnd: OnRunEnd) {
    const { saver, ports } = coordinator;
    this.#coordinator = coordinator;
    this.#onRunEnd = onRunEnd;
    this.#reports = new DocumentCollection(saver, ports, "report");
    this.#due = new DueDocuments({
      documents: saver,
      collection: "report",
      ports,
      intervalMs: jobIntervalsMs.webhooks,
      subject: "reports for onRunEnd",
      handle: async ({ key }) => this.#add(documentName(key)),
    });
    coordinator.onEnded(({ status }, { runId }, hadEnded) => {
      if (!hadEnded && isEnding(status)) this.#add(runId, coordinator.id);
    });
    coordinator.onUnassignedRunCancelled((runId) => this.#add(runId, anyone));
    // If this fails, only a crash delays the report.
    coordinator.onWoken(({ spec }) => this.#enqueue(spec.runId, () => registerReport(saver, spec.runId, ports)));
    this.#stopListening = onRunReplaced(saver, ({ spec }) => this.#enqueue(spec.runId, () => this.#report(spec.runId)));
  }

  /** Polls for the reports that other processes have left. */
  start(): void {
    this.#due.start();
  }

  /** Call this before a run is admitted. */
  async register({ runId }: RunSpec, saver: Saver): Promise<void> {
    const { ports } = this.#coordinator;
    if (await saver.getRun(runId)) return;
    await new DocumentCollection<PendingReport>(saver, ports, "report").put(
      runId,
      { tries: 0, nextMs: ports.clock.wallMs() + reportLeaseMs },
      null,
    );
    this.#due.onWritten();
  }

  /** Waits for the unfinished reports, within a limit. */
  async close(): Promise<void> {
    this.#stopListening();
    await this.#due.close();
    if (this.#pending.size === 0) return;
    const { timers, logger } = this.#coordinator.ports;
    if (await orTimeout(Promise.all(this.#pending.values()), timers, maxCloseWaitMs)) return;
    logger.log("warn", "Closing before onRunEnd has finished", { count: this.#pending.size });
  }

  /** `owner` is the coordinator that has seen the run end. A poll has none. */
  #add(runId: string, owner?: string): void {
    // Two concurrent cancellations may both believe that they ended the run, so the second report is dropped.
    if (this.#pending.has(runId) && (owner ?? anyone) === anyone) return;
    this.#enqueue(runId, () => this.#report(runId, owner));
  }

  /** Does the work for one run in order. */
  #enqueue(runId: string, work: () => Promise<void>): void {
    if (this.#pending.size >= maxPendingReports) return;
    const report: Promise<void> = Promise.resolve(this.#pending.get(runId))
      .then(() => outsideRequest(work))
      // An error's message may quote the run's data, and logs may leave its region.
      .catch((thrown: unknown) => this.#log("warn", "onRunEnd failed", runId, AgentmaticError.from(thrown).code))
      .finally(() => this.#pending.get(runId) === report && this.#pending.delete(runId));
    this.#pending.set(runId, report);
  }

  async #report(runId: string, owner?: string): Promise<void> {
    const reports = await this.#reads.run(() => this.#claim(runId, owner));
    if (reports.length === 0) return;
    for (const report of reports) await this.#onRunEnd(report);
    await this.#forget(runId, reports);
  }

  /** Stores the attempt before it is made. That is a lease: only one process reports, and another repeats it after a crash. */
  async #claim(runId: string, owner: string | undefined): Promise<EndedRun[]> {
    const { saver, enforcer, ports, scope } = this.#coordinator;
    // The document is read first. Its write then fails if the run has been reopened since this read.
    const stored = await this.#reports.get(runId);
    const run = await saver.getRun(runId, { omitInput: true });
    const nowMs = ports.clock.wallMs();
    const isOwner = run !== undefined && owner !== undefined && run.state.coordinator === owner;
    if (!isOwner && !(run ? scope.includes(run.spec) : await scope.includesRun(runId))) return [];
    const pending: PendingReport = stored?.value ?? { tries: 0, nextMs: Number.POSITIVE_INFINITY };
    const { tries, nextMs, endings: listed = [] } = pending;
    if (!run) {
      if (stored && (tries > 0 || nextMs + orphanMs <= nowMs)) await this.#reports.remove(stored);
      return [];
    }
    const isDue = nextMs <= nowMs;
    const current = endingOf(run);
    // Every coordinator that follows a run sees it end, and only its owner reports that at once. A command-line tool admits a run
    // without a document, so the owner needs none.
    const fresh = current && (isDue || isOwner) && awaitsEnding(pending, run) ? [current] : [];
    const due = [...(isDue ? listed : []), ...fresh];
    if (due.length === 0 && stored && isDue) await this.#postpone(stored, run);
    if (due.length === 0 || !(await enforcer.mayReadRun(run.spec))) return [];
    if (tries >= maxDeliveryAttempts && fresh.length === 0) {
      this.#log("error", "onRunEnd failed on the final attempt; giving up", runId);
      await this.#forget(runId, due);
      return [];
    }
    const reports: EndedRun[] = [];
    for (const ending of due) reports.push(await readEndedRun(saver, run, ending));
    const withUsage = (ending: Ending) => ({
      ...ending,
      usage: reports.find(({ reportId }) => reportId === ending.reportId)?.usage ?? ending.usage,
    });
    const attempt: PendingReport = {
      ...pending,
      tries: fresh.length > 0 ? 1 : tries + 1,
      nextMs: nowMs + reportLeaseMs + Math.ceil(backoffDelayMs(deliveryBackoff, tries, ports.random)),
      endings: [...listed, ...fresh.map((ending) => ({ ...ending, error: undefined }))].map(withUsage),
      ...(fresh.length > 0 && { awaits: null }),
    };
    if (!(await this.#reports.put(runId, attempt, stored ?? null))) return await this.#claim(runId, undefined);
    this.#due.onWritten();
    return reports;
  }

  /** Handles a due document that has nothing to report. */
  async #postpone(stored: DocumentEntry<PendingReport>, run: RunRecord): Promise<void> {
    const { value } = stored;
    const nowMs = this.#coordinator.ports.clock.wallMs();
    const nextMs = nextIdleCheckMs(run, value, nowMs);
    if (nextMs !== undefined) await this.#reports.put(run.spec.runId, { ...value, nextMs }, stored);
    // The request that was going to reopen the run has failed.
    else if (isEnding(run.state.status) && (value.expectedUntilMs ?? 0) + orphanMs <= nowMs)
      await this.#reports.remove(stored);
  }

  /** Removes endings from the document, and deletes it unless the run has been reopened. */
  #forget(runId: string, done: readonly Pick<Ending, "reportId">[]): Promise<void> {
    const { saver, ports } = this.#coordinator;
    return updateReport(saver, runId, ports, (stored) => {
      if (!stored) return undefined;
      const endings = stored.endings?.filter((ending) => !done.some(({ reportId }) => reportId === ending.reportId));
      if (endings?.length) return { ...stored, endings };
      return stored.awaits === null ? null : { ...stored, endings, tries: 0, nextMs: ports.clock.wallMs() };
    });
  }

  #log(level: "warn" | "error", text: string, runId: string, code?: string): void {
    this.#coordinator.ports.logger.log(level, text, { runId, ...(code && { code }) });
  }
}
