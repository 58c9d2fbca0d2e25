/**
 * Writes an audit record for each run that has a residency rule, in the run's own store.
 *
 * The admission and the end are written ahead of the run record, so a crash can leave an extra entry but never a
 * missing one. A finished run without an end entry therefore indicates truncation. Each write also copies any missing
 * hand-offs from the run's history.
 */

import { AgentmaticError, type ErrorCode } from "../../../errors.ts";
import { type Ports, sleep } from "../../../ports.ts";
import { type BackoffPolicy, exponentialDelayMs } from "../../../util/backoff.ts";
import {
  isTerminal,
  pastAttempts,
  type ResidencyRule,
  type RunRecord,
  type RunSpec,
  type RunState,
  type RunStatus,
  withEndTime,
} from "../../run-record.ts";
import type { Admitted } from "../../store/run-store-interface.ts";
import { updateRunRecord } from "../../store/update-run-record.ts";
import { metricNames } from "../../telemetry/metrics/metric-definitions.ts";
import { installedMetrics, type Metrics } from "../../telemetry/metrics/metrics-interface.ts";
import type { EnforcementPoint } from "../enforcement-points.ts";
import { outboundSettings } from "../outbound/outbound-settings.ts";
import { type LocatableStore, StoreLocator } from "../store-locator.ts";
import { type AuditEvent, claimReason, lateAdmission } from "./audit-record.ts";
import { AuditRecordStore, type AuditStorage } from "./audit-record-store.ts";

/** The saver members that the audit writer uses. */
export interface AuditWriterStore extends AuditStorage, LocatableStore {}

export interface AuditWriterOptions {
  readonly store: AuditWriterStore;
  readonly stores: StoreLocator;
  readonly ports: Pick<Ports, "clock" | "ids" | "logger" | "timers">;
  readonly metrics: Metrics;
  /** This process's region. */
  readonly region: string;
}

/** The run fields that audit entries are built from. */
export interface AuditedRun {
  readonly spec: Pick<RunSpec, "runId" | "residency">;
  readonly state: Pick<RunState, "attempt" | "history">;
}

type EventDetails = Pick<AuditEvent, "event"> & Partial<Pick<AuditEvent, "worker" | "region" | "gate" | "reason">>;

/** Store errors that are worth retrying. */
const retryableCodes: readonly ErrorCode[] = [
  "Unavailable",
  "ResourceExhausted",
  "DeadlineExceeded",
  "Conflict",
  "Internal",
];
/** How long a write is retried. This delays the run, but a record without its end entry would fail the audit. */
const retryWindowMs = 10_000;
const retryBackoff: BackoffPolicy = { initialMs: 50, maxMs: 1_000 };
/** Limits the set that deduplicates rejections, which repeat each time a queued run is placed. */
const maxRememberedRejections = 1_000;
/** Admission errors that prove the run was not stored. After any other error it may exist. */
const definiteRejectionCodes: readonly ErrorCode[] = [
  "ThreadBusy",
  "AlreadyExists",
  "InvalidArgument",
  "ResidencyViolation",
];

export class AuditWriter {
  readonly #options: AuditWriterOptions;
  readonly #records: AuditRecordStore;
  readonly #pending: Set<Promise<void>> = new Set();
  readonly #rejections: Set<string> = new Set();

  constructor(options: AuditWriterOptions) {
    this.#options = options;
    this.#records = new AuditRecordStore(options.store, options.ports);
  }

  /** Returns a writer for a process that ends runs without executing any, and so has no region to record. */
  static forMaintenance(store: AuditWriterStore, ports: AuditWriterOptions["ports"]): AuditWriter {
    return new AuditWriter({ store, stores: new StoreLocator(store), ports, metrics: installedMetrics, region: "" });
  }

  /** Writes the admission entry, then calls `admit`. */
  async admit(spec: RunSpec, admit: () => Promise<Admitted>): Promise<Admitted> {
    if (!spec.residency) return await admit();
    const { store } = this.#options;
    const { runId, residency } = spec;
    const auditEvent = { ...(await this.#buildEvent(runId, 1, { event: "admitted" })), regions: residency.regions };
    const version = await this.#records.create(spec, auditEvent);
    // The existing record belongs to a deleted or never-stored run with the same ID.
    if (version === undefined && !(await store.getRun(runId))) await this.#records.append(runId, [auditEvent]);
    try {
      const admitted = await admit();
      // The submission repeats a run that was stored without a residency rule. That run is unchanged, so it must have no audit record.
      if (version !== undefined && !admitted.record.spec.residency) await this.#records.discard(runId, version);
      return admitted;
    } catch (thrown) {
      // Stores have no access to metrics, so their rejections are counted here.
      if (enforcementPointOf(thrown) === "store")
        this.#options.metrics.add(metricNames.residencyRefusals, 1, { gate: "store" });
      if (version !== undefined && AgentmaticError.is(thrown, ...definiteRejectionCodes))
        await this.#records.discard(runId, version);
      throw thrown;
    }
  }

  /**
   * Records the run's past hand-offs and then the event, if one is given. Never throws: a failed write is logged and
   * counted, and the run continues.
   */
  async record({ spec, state }: AuditedRun, details?: EventDetails): Promise<void> {
    if (!spec.residency) return;
    const write = this.#writeWithRetry(spec.runId, state, details);
    this.#pending.add(write);
    await write;
    this.#pending.delete(write);
  }

  /**
   * Starts the record of a run that was admitted before its graph's rule was known. Returns the run with that rule, so that
   * its later events are recorded.
   */
  async admitLate(record: RunRecord, residency: ResidencyRule): Promise<RunRecord> {
    const { runId } = record.spec;
    const admitted = await this.#buildEvent(runId, record.state.attempt, { event: "admitted", reason: lateAdmission });
    const event = { ...admitted, regions: residency.regions };
    // A repeated submission may have left a record behind.
    if (!(await this.#records.create(record.spec, event))) await this.#records.append(runId, [event]);
    return { ...record, spec: { ...record.spec, residency } };
  }

  /** Records a worker's claim, then calls `check`. If that throws a residency violation, records it and rethrows. */
  async recordClaim<Result>(record: AuditedRun, worker: string, check: () => Result): Promise<Result> {
    if (!record.spec.residency) return check();
    await this.record(record, { event: "claimed", worker, reason: claimReason(outboundSettings().guard) });
    try {
      return check();
    } catch (thrown) {
      await this.recordRejection(record, thrown, { worker });
      throw thrown;
    }
  }

  /** Records a `ResidencyViolation` with its enforcement point. Ignores other errors. */
  async recordRejection(
    run: AuditedRun,
    thrown: unknown,
    where: Pick<EventDetails, "worker" | "region">,
  ): Promise<void> {
    const gate = enforcementPointOf(thrown);
    if (!run.spec.residency || gate === undefined) return;
    const name = JSON.stringify([run.spec.runId, run.state.attempt, gate, where]);
    if (this.#rejections.has(name)) return;
    if (this.#rejections.size >= maxRememberedRejections) this.#rejections.clear();
    this.#rejections.add(name);
    await this.record(run, { event: "refused", gate, ...where });
  }

  /** Records that the run is about to end. */
  async recordEnd(run: AuditedRun, status: RunStatus, worker = ""): Promise<void> {
    await this.record(run, { event: "ended", reason: status, worker });
  }

  /** Calls `updateRun`, first writing the end entry if the new status is terminal. */
  async update(record: RunRecord, next: RunState): Promise<RunRecord> {
    await this.#beforeEnd(record, next);
    return await this.#options.store.updateRun(
      record.spec.runId,
      withEndTime(next, record.spec, this.#options.ports.clock.wallMs()),
    );
  }

  /** Changes the run record by compare-and-set, first writing the end entry if the new status is terminal. */
  change(
    runId: string,
    decide: (record: RunRecord) => RunState | undefined,
    beforeEnd?: (record: RunRecord) => Promise<void>,
    onStored?: (replaced: RunRecord) => void,
  ): Promise<RunRecord> {
    const { store, ports } = this.#options;
    const decideWithTime = (record: RunRecord) => {
      const next = decide(record);
      return next && withEndTime(next, record.spec, ports.clock.wallMs());
    };
    const before = async (record: RunRecord, next: RunState) => {
      if (beforeEnd && isTerminal(next.status)) await beforeEnd(record);
      await this.#beforeEnd(record, next);
    };
    return updateRunRecord(store, runId, decideWithTime, before, onStored);
  }

  /** Waits for all pending audit writes. */
  async flush(): Promise<void> {
    await Promise.all(this.#pending);
  }

  async #beforeEnd({ spec }: RunRecord, next: RunState): Promise<void> {
    if (isTerminal(next.status)) await this.recordEnd({ spec, state: next }, next.status);
  }

  async #writeWithRetry(
    runId: string,
    { attempt, history }: AuditedRun["state"],
    details?: EventDetails,
  ): Promise<void> {
    const { metrics, ports } = this.#options;
    const untilMs = ports.clock.monotonicMs() + retryWindowMs;
    for (let retries = 0; ; retries++) {
      const delayMs = exponentialDelayMs(retryBackoff, retries);
      try {
        const auditEvent = await this.#buildEvent(runId, attempt, details ?? { event: "handed-off" });
        const past = pastAttempts({ history }).map(({ worker, reason, ...rest }): AuditEvent => {
          return { ...auditEvent, ...rest, event: "handed-off", worker, reason, gate: "" };
        });
        return await this.#records.append(runId, details ? [...past, auditEvent] : past);
      } catch (thrown) {
        const { code } = AgentmaticError.from(thrown);
        if (!retryableCodes.includes(code) || ports.clock.monotonicMs() + delayMs > untilMs) {
          metrics.add(metricNames.residencyUnrecorded, 1);
          ports.logger.log(
            "error",
            "Failed to write a residency record entry; an audit may report the run as incomplete",
            {
              runId,
              event: details?.event ?? "handed-off",
              code,
            },
          );
          return;
        }
      }
      await sleep(ports.timers, delayMs);
    }
  }

  async #buildEvent(runId: string, attempt: number, details: EventDetails): Promise<AuditEvent> {
    const store = await this.#options.stores.locate(runId);
    const atMs = this.#options.ports.clock.wallMs();
    return { gate: "", reason: "", worker: "", region: this.#options.region, ...details, atMs, store, attempt };
  }
}

/** Returns "" for a violation without an enforcement point, and undefined for any other error. */
function enforcementPointOf(thrown: unknown): EnforcementPoint | "" | undefined {
  if (!AgentmaticError.is(thrown, "ResidencyViolation")) return undefined;
  return ((thrown.details ?? {}) as { gate?: EnforcementPoint }).gate ?? "";
}
