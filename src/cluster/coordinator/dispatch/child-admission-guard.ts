/**
 * Stops a child run from starting if its parent cancelled it, or was deleted, while the child was being stored:
 *
 * 1. A coordinator reads in the parent's child log that the child is to start.
 * 2. Another process cancels the child or deletes the parent. It updates the log, but finds no child run to stop.
 * 3. The coordinator stores the child run.
 *
 * The coordinator therefore reads the log again before it dispatches the child. The child stays queued until that check has been
 * acted on, so if the coordinator crashes, the one that adopts the child repeats the check.
 */

import type { Ports } from "../../../ports.ts";
import type { AuditWriter } from "../../../run/residency/audit/audit-writer.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import type { RunSummary } from "../../../run/run-summary.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";
import { deleteChildThread, deleteRunDocuments } from "../../../storage/retention/deletion/delete-thread.ts";
import { type Withdrawal, WithdrawalReader } from "../../../storage/waits/children/late-admissions.ts";
import type { ResidencyReadGuard } from "./residency-read-guard.ts";

export interface ChildAdmissionGuardOptions {
  readonly saver: Saver;
  readonly ports: Ports;
  readonly auditWriter: AuditWriter;
  readonly residencyGuard: ResidencyReadGuard;
}

export class ChildAdmissionGuard {
  readonly #options: ChildAdmissionGuardOptions;
  readonly #withdrawals: WithdrawalReader;

  constructor(options: ChildAdmissionGuardOptions) {
    this.#options = options;
    this.#withdrawals = new WithdrawalReader(options.saver, options.ports);
  }

  /**
   * Returns whether the child was cancelled or deleted, or undefined if it may start. Call this only for a run that starts or retries
   * a child, as `isChildAdmission` tells.
   *
   * The child may also start if a worker has already claimed it, or if this process cannot read the parent's log because of a residency
   * rule or a missing encryption key. Other errors of the store are thrown.
   */
  async check(record: RunRecord): Promise<Withdrawal | undefined> {
    if (record.state.status !== "queued") return undefined;
    if (await this.#options.residencyGuard.parentViolation(record.spec)) return undefined;
    return await this.#withdrawals.read(record);
  }

  /**
   * Deletes the thread of a child for which `check` returned "deleted". If the queued run is the thread's only run, one atomic write
   * deletes both. A retried child has checkpoints and may have children of its own, so it needs the full deletion of a thread.
   */
  async discard(record: RunSummary): Promise<void> {
    const { saver, ports, auditWriter } = this.#options;
    const { runId, threadId } = record.spec;
    await auditWriter.recordEnd(record, "cancelled");
    if (record.state.woken || (await saver.listRuns({ threadId, limit: 2, omitInput: true })).length > 1)
      return await deleteChildThread(saver, threadId, ports);
    await deleteRunDocuments(saver, runId);
    await saver.deleteThread(threadId, runId);
  }
}
