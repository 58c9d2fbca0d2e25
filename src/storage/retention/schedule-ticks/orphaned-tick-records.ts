/**
 * Deletes the audit records that scheduled runs have left behind after their owner was erased:
 *
 * 1. A coordinator reads a schedule that is due.
 * 2. An erasure deletes the schedule and all audit records of its owner.
 * 3. The coordinator writes the run's audit record. It dies before it stores the run.
 */

import { mayBeScheduledRunId } from "../../../run/api/normalize-scheduled-run.ts";
import {
  auditRecordPrefix,
  decodeAuditRecord,
  readAttribution,
} from "../../../run/residency/audit/audit-record-store.ts";
import { documentName } from "../../../run/store/collections.ts";
import { deleteIfUnchanged, sweepDocuments } from "../../../run/store/document-scans-and-updates.ts";
import type { Saver } from "../../checkpoint/saver.ts";

/** The person may have a new schedule, whose run is stored just after its record. */
const admissionGraceMs = 60 * 60 * 1000;

export async function deleteOrphanedTickRecords(
  store: Saver,
  erasedHashes: ReadonlySet<string>,
  nowMs: number,
): Promise<void> {
  await sweepDocuments(store, auditRecordPrefix, async (document) => {
    const runId = documentName(document.key);
    if (!mayBeScheduledRunId(runId)) return;
    if (!readAttribution(document.value).subjectHashes?.some((hash) => erasedHashes.has(hash))) return;
    const { entries } = decodeAuditRecord(runId, document.value);
    if (entries.some(({ event, atMs }) => event === "claimed" || atMs > nowMs - admissionGraceMs)) return;
    if (!(await store.getRun(runId))) await deleteIfUnchanged(store, document);
  });
}
