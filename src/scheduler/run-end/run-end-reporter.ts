/**
 * Calls an application's `onRunEnd` at least once for each run that ends. A document is stored before each record and deleted after
 * its reports, so any coordinator can repeat a report that a crash or an error has cut short.
 */

import type { CoordinatorCore } from "../../cluster/coordinator/coordinator-core.ts";
import { reportLeaseMs } from "../../cluster/coordinator/queue/lines/end-reports.ts";
import { AgentmaticError } from "../../errors.ts";
import { jobIntervalsMs } from "../../run/background-job.ts";
import { anyone, type RunRecord, type RunSpec, terminalStatuses } from "../../run/run-record.ts";
import { documentName } from "../../run/store/collections.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { backoffDelayMs } from "../../util/backoff.ts";
import { outsideRequest } from "../../util/outside-request.ts";
import { Semaphore } from "../../util/semaphore.ts";
import { orTimeout } from "../../util/stream-keepalive.ts";
import { DocumentCollection, type DocumentEntry } from "../documents/document-collection.ts";
import { DueDocuments } from "../documents/due-documents.ts";
import { deliveryBackoff, maxDeliveryAttempts } from "../webhooks/delivery-queue.ts";
import { type EndedRun, type OnRunEnd, readEndedRuns } from "./read-ended-runs.ts";

interface PendingReport {
  readonly tries: number;
  /** The wall-clock time from which a poll may deliver it. */
  readonly nextMs: number;
  /** The first attempt's usage by report ID, because expiry may delete model calls before a repeat. */
  readonly usage?: Readonly<Record<string, EndedRun["usage"]>>;
}

/** A document whose record was never accepted is deleted after this long. */
const orphanMs = 3_600_000;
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
  /** By record ID. */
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
    coordinator.onEnded((_end, { runId }, hadEnded) => hadEnded || this.#add(runId, coordinator.id));
    coordinator.onUnassignedRunCancelled((runId) => this.#add(runId, anyone));
  }

  /** Polls for the reports that other processes have left. */
  start(): void {
    this.#due.start();
  }

  /** Call this before a record is admitted. */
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
    await this.#due.close();
    if (this.#pending.size === 0) return;
    const { timers, logger } = this.#coordinator.ports;
    if (await orTimeout(Promise.all(this.#pending.values()), timers, maxCloseWaitMs)) return;
    logger.log("warn", "Closing before onRunEnd has finished", { count: this.#pending.size });
  }

  /** `owner` is the coordinator that has seen the record end. A poll has none. */
  #add(runId: string, owner?: string): void {
    const earlier = this.#pending.get(runId);
    // Two concurrent cancellations may both believe that they ended the record, so the second report is dropped.
    if ((earlier && (owner ?? anyone) === anyone) || this.#pending.size >= maxPendingReports) return;
    const report: Promise<void> = Promise.resolve(earlier)
      .then(() => outsideRequest(() => this.#report(runId, owner)))
      // An error's message may quote the run's data, and logs may leave its region.
      .catch((thrown: unknown) => this.#log("warn", "onRunEnd failed", runId, AgentmaticError.from(thrown).code))
      .finally(() => this.#pending.get(runId) === report && this.#pending.delete(runId));
    this.#pending.set(runId, report);
  }

  async #report(runId: string, owner: string | undefined): Promise<void> {
    const claimed = await this.#reads.run(() => this.#claim(runId, owner));
    if (!claimed) return;
    const { entry, reports } = claimed;
    for (const report of reports) await this.#onRunEnd({ ...report, usage: entry.value.usage![report.reportId]! });
    await this.#reports.remove(entry);
  }

  /** Stores the attempt before it is made. That is a lease: only one process reports, and another repeats it after a crash. */
  async #claim(
    runId: string,
    owner: string | undefined,
  ): Promise<{ entry: DocumentEntry<PendingReport>; reports: EndedRun[] } | undefined> {
    const { saver, enforcer, ports, scope } = this.#coordinator;
    const [run, stored] = await Promise.all([saver.getRun(runId), this.#reports.get(runId)]);
    const { tries = 0, nextMs = 0, usage } = stored?.value ?? {};
    const nowMs = ports.clock.wallMs();
    if (!run && !(await scope.includesRun(runId))) return undefined;
    if (!run) return void (stored && (tries > 0 || nextMs + orphanMs <= nowMs) && (await this.#reports.remove(stored)));
    // A command-line tool admits a record without a document, so its coordinator reports it anyway.
    const isDue = isOwnedBy(run, owner) && tries === 0 ? true : stored !== undefined && nextMs <= nowMs;
    if (!isOwnedBy(run, owner) && !scope.includes(run.spec)) return undefined;
    if (!isDue || !terminalStatuses.has(run.state.status) || !(await enforcer.mayReadRun(run.spec))) return undefined;
    if (tries >= maxDeliveryAttempts) this.#log("error", "onRunEnd failed on the final attempt; giving up", runId);
    const reports = tries < maxDeliveryAttempts ? await readEndedRuns(saver, run) : [];
    if (reports.length === 0) return void (stored && (await this.#reports.remove(stored)));
    const attempt: PendingReport = {
      tries: tries + 1,
      nextMs: nowMs + reportLeaseMs + Math.ceil(backoffDelayMs(deliveryBackoff, tries, ports.random)),
      usage: { ...Object.fromEntries(reports.map((report) => [report.reportId, report.usage])), ...usage },
    };
    const entry = await this.#reports.put(runId, attempt, stored ?? null);
    this.#due.onWritten();
    return entry && { entry, reports };
  }

  #log(level: "warn" | "error", text: string, runId: string, code?: string): void {
    this.#coordinator.ports.logger.log(level, text, { runId, ...(code && { code }) });
  }
}

/** Every coordinator that follows a run sees it end, and only its owner reports that at once. */
function isOwnedBy({ state }: RunRecord, owner: string | undefined): boolean {
  return owner !== undefined && state.coordinator === owner;
}
