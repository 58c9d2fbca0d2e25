/**
 * Audits runs that have a residency rule: checks that each stayed in its regions and that its audit record is intact.
 */

import { AgentmaticError } from "../../../errors.ts";
import { isPlaceholderRun } from "../../lifecycle/claim-only-runs.ts";
import { isTerminal, noteOf, pastAttempts, type RunRecord, type RunStatus, workingSinceMs } from "../../run-record.ts";
import type { DocumentStore } from "../../store/document-store-interface.ts";
import { eachRun, maxRunsPerQuery, type RunStore } from "../../store/run-store-interface.ts";
import { type GuardMode, guardModes } from "../outbound/outbound-settings.ts";
import { allowsRegion, formatRegions, isWithinRule } from "../rule.ts";
import { type AuditEntry, type AuditRecord, claimReason, lateAdmission, verifyAuditRecord } from "./audit-record.ts";
import { auditRecordPrefix, decodeAuditRecord, loadAuditRecord } from "./audit-record-store.ts";

/** The saver methods that an audit uses. */
export interface AuditedStore
  extends Pick<RunStore, "getRun" | "listRuns">,
    Pick<DocumentStore, "getDocument" | "listDocuments"> {}

export type AuditReason =
  | "record-missing"
  | "record-corrupt"
  | "verification-failed"
  | "admission-missing"
  | "end-missing"
  | "status-missing"
  | "handoff-missing"
  | "rule-changed"
  | "outside-regions"
  | "outside-host";

interface AuditProblem {
  readonly reason: AuditReason;
  readonly message: string;
}

export interface AuditFinding {
  readonly runId: string;
  /** `gone` means that the thread was deleted and only the audit record remains. */
  readonly status: RunStatus | "gone";
  /** The regions that executed the run, in order of first use. */
  readonly regions: readonly string[];
  /** The hosts that the run sent requests to while the outbound guard was on. Absent if there were none. */
  readonly hosts?: readonly string[];
  /** The approved hosts outside its rule that the run sent requests to. Absent if there were none. */
  readonly transfers?: readonly { readonly host: string; readonly region: string }[];
  /** The outbound guard's weakest mode among the run's attempts. Absent if an attempt recorded none, or if there was none. */
  readonly guard?: GuardMode;
  readonly handoffs: number;
  readonly refusals: number;
  readonly entries: readonly AuditEntry[];
  /** Violations and inconsistencies. Empty if the run passed the audit. */
  readonly problems: readonly string[];
  /** A stable code for each of `problems`, in the same order. */
  readonly reasons: readonly AuditReason[];
}

/** The number of audit records that are read concurrently. */
const pageSize = 50;

/** Audits one run, through all of its waits, answers and retries. Returns undefined if it has no residency rule or does not exist. */
export async function auditRun(
  store: AuditedStore,
  runId: string,
  key?: Uint8Array,
): Promise<AuditFinding | undefined> {
  return await auditRecords(store, runId, await store.getRun(runId, { omitInput: true }), key);
}

/** Audits every run with a residency rule that was accepted or continued since `sinceMs`, including runs of deleted threads. */
export async function* auditRuns(
  store: AuditedStore,
  sinceMs: number,
  key?: Uint8Array,
): AsyncGenerator<AuditFinding, void> {
  const [seen, selected] = [new Set<string>(), new Map<string, "recent" | "unlisted">()];
  for await (const run of eachRun(store, { limit: pageSize, strict: true, omitInput: true })) {
    if (!run.spec.residency || isPlaceholderRun(run.spec)) continue;
    for (const id of auditedIdsOf(run)) seen.add(id);
    if (workingSinceMs(run) >= sinceMs) selected.set(run.spec.runId, "recent");
  }
  for await (const id of eachAuditedId(store)) if (!seen.has(id)) selected.set(id, "unlisted");
  const runIds = [...selected.keys()];
  for (let start = 0; start < runIds.length; start += pageSize) {
    const page = runIds.slice(start, start + pageSize);
    for (const finding of await Promise.all(page.map((runId) => auditRun(store, runId, key)))) {
      const startedMs = finding?.entries.findLast(({ event }) => event === "admitted" || event === "claimed")?.atMs;
      if (finding && (selected.get(finding.runId) === "recent" || (startedMs ?? sinceMs) >= sinceMs)) yield finding;
    }
  }
}

/** Lists the runs that have an audit record. */
async function* eachAuditedId(store: AuditedStore): AsyncGenerator<string, void> {
  for (let after = "", full = true; full; ) {
    const page = await store.listDocuments({ prefix: auditRecordPrefix, limit: pageSize, ...(after && { after }) });
    yield* page.map(({ key }) => key.slice(auditRecordPrefix.length));
    after = page.at(-1)?.key ?? "";
    full = page.length === pageSize;
  }
}

/** An audit record is signed with its ID, so a migrated run keeps those of its former records. */
function auditedIdsOf({ spec, state }: RunRecord): string[] {
  return [...new Set([spec.runId, ...(noteOf(state).formerRecords ?? []).map(({ runId }) => runId)])];
}

/** Deletes the audit records of deleted runs that have no entry since `sinceMs`. Returns the number deleted. */
export async function pruneAuditRecords(
  store: AuditedStore & Pick<DocumentStore, "deleteDocument">,
  sinceMs: number,
): Promise<number> {
  let deleted = 0;
  let formerIds: Promise<ReadonlySet<string>> | undefined;
  for (let after: string | undefined, full = true; full; ) {
    const query = { prefix: auditRecordPrefix, limit: pageSize, ...(after === undefined ? {} : { after }) };
    const page = await store.listDocuments(query);
    for (const { key: name, version, value } of page) {
      const runId = name.slice(auditRecordPrefix.length);
      const last = decodeAuditRecord(runId, value).entries.at(-1);
      if (!last || last.atMs >= sinceMs || (await store.getRun(runId))) continue;
      formerIds ??= readFormerIds(store);
      if ((await formerIds).has(runId)) continue;
      await store.deleteDocument(name, version);
      deleted++;
    }
    after = page.at(-1)?.key;
    full = page.length === pageSize;
  }
  return deleted;
}

async function readFormerIds(store: AuditedStore): Promise<ReadonlySet<string>> {
  const ids = new Set<string>();
  for await (const { state } of eachRun(store, { limit: maxRunsPerQuery, strict: false, omitInput: true }))
    for (const { runId } of noteOf(state).formerRecords ?? []) ids.add(runId);
  return ids;
}

/** Verifies the run's audit records one by one, and joins their entries in order. */
async function auditRecords(
  store: AuditedStore,
  runId: string,
  record: RunRecord | undefined,
  key?: Uint8Array,
): Promise<AuditFinding | undefined> {
  const ids = record ? auditedIdsOf(record) : [runId];
  const parts: { entries: readonly AuditEntry[]; problems: readonly AuditProblem[] }[] = [];
  for (const id of ids) {
    const { auditRecord, problem } = await tryLoadRecord(store, id);
    if (!auditRecord && !problem && !record?.spec.residency) continue;
    if (auditRecord && record && isLeftByRepeat(record, auditRecord, key)) continue;
    // The record's status and history describe only the whole of a migrated run.
    const problems = problem ? [problem] : findProblems(ids.length > 1 ? undefined : record, auditRecord, key);
    const isOpen = id === runId && ids.length > 1 && !isTerminal(record!.state.status);
    parts.push({
      entries: auditRecord?.entries ?? [],
      problems: isOpen ? problems.filter(({ reason }) => reason !== "end-missing") : problems,
    });
  }
  if (parts.length === 0) return undefined;
  const problems = parts.flatMap((part, index) =>
    part.problems.map((problem) =>
      parts.length > 1
        ? { ...problem, message: `${problem.message} (in part ${index + 1} of ${parts.length})` }
        : problem,
    ),
  );
  const entries = parts.flatMap((part) => part.entries);
  return buildFinding(runId, record, parts.length > 1 ? entries.sort((a, b) => a.atMs - b.atMs) : entries, problems);
}

/**
 * Whether the audit record comes only from a repeated submission of a run that has no residency rule. If a rule was added since, the repeat
 * records an admission before it finds the existing run, and can leave that entry behind.
 */
function isLeftByRepeat({ spec }: RunRecord, auditRecord: AuditRecord, key?: Uint8Array): boolean {
  const [first, ...rest] = auditRecord.entries;
  const isLoneAdmission = first?.event === "admitted" && first.reason !== lateAdmission && rest.length === 0;
  return !spec.residency && isLoneAdmission && first.atMs >= spec.createdAtMs && !verifyAuditRecord(auditRecord, key);
}

/** Reports a corrupt record as a problem, so that it does not abort the audit. */
async function tryLoadRecord(
  store: AuditedStore,
  runId: string,
): Promise<{ auditRecord?: AuditRecord; problem?: AuditProblem }> {
  try {
    const auditRecord = await loadAuditRecord(store, runId);
    return auditRecord ? { auditRecord } : {};
  } catch (thrown) {
    if (AgentmaticError.is(thrown, "DataLoss"))
      return { problem: { reason: "record-corrupt", message: thrown.message } };
    throw thrown;
  }
}

function buildFinding(
  runId: string,
  record: RunRecord | undefined,
  entries: readonly AuditEntry[],
  found: readonly AuditProblem[],
): AuditFinding {
  const all = (wanted: AuditEntry["event"]) => entries.filter(({ event }) => event === wanted);
  const regions = [...new Set(all("claimed").map(({ region }) => region))];
  const [handoffs, refusals] = [all("handed-off").length, all("refused").length + all("blocked").length];
  const hosts = [...new Set([...all("contacted"), ...all("reported")].map(({ reason }) => reason))];
  const transferred = new Map(
    all("transferred").map(({ reason: host, region }) => [`${host} ${region}`, { host, region }]),
  );
  const guard = guardModes.find((mode) => all("claimed").some(({ reason }) => reason === claimReason(mode))) ?? "off";
  const problems = found.map(({ message }) => message);
  const reasons = found.map(({ reason }) => reason);
  return {
    runId,
    status: record?.state.status ?? "gone",
    regions,
    ...(hosts.length > 0 && { hosts }),
    ...(transferred.size > 0 && { transfers: [...transferred.values()] }),
    ...(guard !== "off" && { guard }),
    handoffs,
    refusals,
    entries,
    problems,
    reasons,
  };
}

function findProblems(
  record: RunRecord | undefined,
  auditRecord: AuditRecord | undefined,
  key?: Uint8Array,
): readonly AuditProblem[] {
  if (!auditRecord) return [{ reason: "record-missing", message: "has no residency record" }];
  const { entries } = auditRecord;
  const fault = verifyAuditRecord(auditRecord, key);
  return [
    ...(fault ? [{ reason: "verification-failed", message: `entry ${fault.seq} ${fault.problem}` } as const] : []),
    ...findMissingEntries(record, entries),
    ...findRegionViolations(record, entries),
  ];
}

function findMissingEntries(record: RunRecord | undefined, entries: readonly AuditEntry[]): readonly AuditProblem[] {
  const problems: AuditProblem[] = [];
  if (entries[0]?.event !== "admitted")
    problems.push({ reason: "admission-missing", message: "its residency record does not begin with its admission" });
  // A lone admission entry is valid: the process may have crashed before it stored the run.
  const hasEnded = record ? isTerminal(record.state.status) : entries.length > 1;
  // Coordinators do not know that a run was bound late, so they record no end for it.
  if (!hasEnded || isBoundLate(entries)) return problems;
  // A worker that has been given up can still store the run's end, while a coordinator prepares an attempt that never starts.
  const preparations = ["handed-off", "dispatched", "refused"];
  if (entries.findLast(({ event }) => !preparations.includes(event))?.event !== "ended")
    problems.push({
      reason: "end-missing",
      message: "has ended, but its residency record is truncated: the end entry is missing",
    });
  if (!record) return problems;
  const { status } = record.state;
  const ended = entries.some(({ event, reason }) => event === "ended" && reason === status);
  if (!ended && problems.length === 0)
    problems.push({
      reason: "status-missing",
      message: `is ${status}, but its residency record has no entry for that status`,
    });
  if (entries.some(({ event }) => event === "full")) return problems;
  // A run can end after a hand-off but before the next claim, so the last attempt needs no hand-off entry.
  const last = entries.findLast(({ event }) => event === "ended")?.attempt ?? 0;
  for (const { attempt } of pastAttempts(record.state)) {
    if (attempt >= last || entries.some((entry) => entry.event === "handed-off" && entry.attempt === attempt)) continue;
    problems.push({
      reason: "handoff-missing",
      message: `was handed off after attempt ${attempt}, but its residency record has no entry for that`,
    });
  }
  return problems;
}

function isBoundLate(entries: readonly AuditEntry[]): boolean {
  return entries.some(({ event, reason }) => event === "admitted" && reason === lateAdmission);
}

function findRegionViolations(record: RunRecord | undefined, entries: readonly AuditEntry[]): readonly AuditProblem[] {
  const regions = entries.findLast(({ event }) => event === "admitted")?.regions;
  if (!regions) return [];
  const problems: AuditProblem[] = [];
  // An answer or a retry may narrow the rule.
  if (record && !isBoundLate(entries) && !isWithinRule(record.spec.residency, { regions })) {
    problems.push({
      reason: "rule-changed",
      message: `was admitted under ${formatRegions(regions)}, but its residency rule has since changed`,
    });
  }
  for (const { seq, event, region, store, reason } of entries) {
    if (event === "reported") {
      const message = `entry ${seq}: it sent a request to ${reason} in ${region || "no known region"}, outside of its rule`;
      problems.push({ reason: "outside-host", message });
    }
    if (event !== "admitted" && event !== "dispatched" && event !== "claimed") continue;
    for (const [what, where] of [
      ["was", region],
      ["was kept", store.region],
    ] as const) {
      if (allowsRegion({ regions }, where)) continue;
      problems.push({
        reason: "outside-regions",
        message: `entry ${seq}: it ${what} in ${where || "no known region"}, outside of ${formatRegions(regions)}`,
      });
    }
  }
  return problems;
}
