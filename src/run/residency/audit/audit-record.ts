/**
 * A run's audit record (its "residency record"): the regions and store it used, its hand-offs, rejections and end.
 * Entries form a hash chain, so tampering is detectable. They never contain state, and of a request only its host.
 */

import { hmac } from "@noble/hashes/hmac.js";
import { sha256 } from "@noble/hashes/sha2.js";
import { bytesToHex } from "@noble/hashes/utils.js";
import { maxDocumentBytes } from "../../store/document-store-interface.ts";
import type { EnforcementPoint } from "../enforcement-points.ts";
import type { OutboundEvent } from "../outbound/outbound-event.ts";
import type { GuardMode } from "../outbound/outbound-settings.ts";

/** `full` marks that the record reached its size limit, so later entries other than the end were dropped. */
export type AuditEventType =
  | "admitted"
  | "dispatched"
  | "claimed"
  | "handed-off"
  | "refused"
  | "ended"
  | "full"
  | OutboundEvent["event"];

export interface AuditEvent {
  /** Wall-clock time of the process that wrote the entry. */
  readonly atMs: number;
  readonly event: AuditEventType;
  /** The region where the event happened or was rejected, or "" if unknown. */
  readonly region: string;
  readonly store: { readonly id: string; readonly region: string };
  /** The worker's per-process ID, or "" if no worker was involved. */
  readonly worker: string;
  readonly attempt: number;
  /** For `refused` events, the enforcement point that rejected the run. */
  readonly gate: EnforcementPoint | "";
  /** The hand-off reason, the run's final status, a claim's guard mode, or the target of an outbound request. */
  readonly reason: string;
  /** For `admitted` events, the regions that the rule allows. */
  readonly regions?: readonly string[];
}

export interface AuditEntry extends AuditEvent {
  /** The entry's position in the record, starting at 1. */
  readonly seq: number;
  /** Hex SHA-256, or HMAC-SHA-256, over the hash before it and the rest of the entry. */
  readonly hash: string;
}

export interface AuditRecord {
  readonly runId: string;
  /** True if the hashes are HMACs, which cannot be forged with store access alone. */
  readonly keyed: boolean;
  readonly entries: readonly AuditEntry[];
}

export interface VerificationFailure {
  /** The position of the first invalid entry. */
  readonly seq: number;
  readonly problem: string;
}

/** The `reason` of an `admitted` entry that a worker wrote, because the coordinator did not know the graph's rule. */
export const lateAdmission = "bound at first claim";

/** The `reason` of a `claimed` entry. It is empty without the guard, as it is in all entries of release 0.3 and earlier. */
export function claimReason(guard: GuardMode): string {
  return guard === "off" ? "" : `guard ${guard}`;
}

/** Space reserved for a `full` entry and the final `ended` entry. */
const reservedBytes = 2_048;
const encoder = new TextEncoder();

/** Returns the first entry that fails verification, or undefined if the chain is intact. */
export function verifyAuditRecord(
  { runId, keyed, entries }: AuditRecord,
  key?: Uint8Array,
): VerificationFailure | undefined {
  if (keyed && !key)
    return { seq: 1, problem: "cannot be checked without AGENTMATIC_AUDIT_KEY; set the key that it was written with" };
  if (!keyed && key)
    return {
      seq: 1,
      problem: "was written without AGENTMATIC_AUDIT_KEY, so anyone with store access could have forged it",
    };
  let previousHash = chainSeed(runId);
  for (const [index, entry] of entries.entries()) {
    const seq = index + 1;
    if (entry.seq !== seq || entry.hash !== hashEntry(previousHash, entry, key)) {
      return { seq, problem: "fails hash verification: it or an earlier entry was changed, removed, added or moved" };
    }
    previousHash = entry.hash;
  }
  return undefined;
}

/**
 * Appends the events that are not yet recorded. If a late event follows the end, the `ended` entry is repeated after
 * it.
 */
export function appendAuditEvents(record: AuditRecord, events: readonly AuditEvent[], key?: Uint8Array): AuditRecord {
  const entries = [...record.entries];
  const add = (auditEvent: AuditEvent) => {
    const unsealed = { ...auditEvent, seq: entries.length + 1 };
    entries.push({ ...unsealed, hash: hashEntry(entries.at(-1)?.hash ?? chainSeed(record.runId), unsealed, key) });
  };
  for (const reported of events) {
    const auditEvent = withHandoffRegion(reported, entries);
    if (isDuplicate(auditEvent, entries)) continue;
    const last = entries.at(-1);
    const bytes = encoder.encode(JSON.stringify(entries)).length;
    if (bytes > maxDocumentBytes / 2 && isRoutine(auditEvent, entries)) continue;
    if (auditEvent.event !== "ended" && bytes > maxDocumentBytes - reservedBytes) {
      if (!entries.some(({ event }) => event === "full")) add({ ...auditEvent, event: "full", gate: "", reason: "" });
    } else add(auditEvent);
    if (last?.event !== "ended" || entries.at(-1) === last || reopensRun(auditEvent, last)) continue;
    const { seq: _seq, hash: _hash, ...end } = last;
    add({ ...end, atMs: auditEvent.atMs });
  }
  return { ...record, entries };
}

/**
 * A pause has an `ended` entry too. It is also written before the run ends, so a crash may let the run continue.
 * A stale worker's late claim does not count as continuing.
 */
function reopensRun({ event, attempt }: AuditEvent, end: AuditEvent): boolean {
  return event === "admitted" || event === "ended" || (isStart(event) && attempt > end.attempt);
}

function isStart(event: AuditEvent["event"]): boolean {
  return event === "dispatched" || event === "claimed";
}

/**
 * Whether the event differs from an earlier entry only in its time, attempt and worker. A run may wake a million times, so a long
 * record leaves such events out, and keeps its room for those that show something new, such as another region.
 */
function isRoutine(auditEvent: AuditEvent, entries: readonly AuditEntry[]): boolean {
  if (auditEvent.event === "admitted" || auditEvent.event === "handed-off") return false;
  const last = entries.at(-1);
  if (auditEvent.event === "ended") return last?.event === "ended" && last.reason === auditEvent.reason;
  const essence = (each: AuditEvent) => canonicalJson({ ...each, atMs: 0, attempt: 0, worker: "" });
  const text = essence(auditEvent);
  return entries.some((entry) => essence(entry) === text);
}

/**
 * The process that reports a hand-off knows only the worker's ID, so the region comes from that worker's claim entry.
 */
function withHandoffRegion(auditEvent: AuditEvent, entries: readonly AuditEntry[]): AuditEvent {
  if (auditEvent.event !== "handed-off") return auditEvent;
  const claim = entries.findLast(({ event, worker }) => event === "claimed" && worker === auditEvent.worker);
  return { ...auditEvent, region: claim?.region ?? "" };
}

/** An event can be reported twice: by a retry after a lost response, or by several processes. */
function isDuplicate(auditEvent: AuditEvent, entries: readonly AuditEntry[]): boolean {
  const text = canonicalJson({ ...auditEvent, atMs: 0 });
  const same = (entry: AuditEntry | undefined) => entry !== undefined && canonicalJson({ ...entry, atMs: 0 }) === text;
  const isLate = (entry: AuditEvent | undefined) => entry?.event === "admitted" && entry.reason === lateAdmission;
  // A worker binds such a run again at each attempt.
  if (isLate(auditEvent)) return isLate(entries.findLast(({ event }) => event === "admitted"));
  if (auditEvent.event === "admitted" || auditEvent.event === "ended") return same(entries.at(-1));
  // A run ID can be reused after its thread is deleted, so only entries since the last admission count.
  const sinceAdmission = entries.slice(entries.findLastIndex(({ event }) => event === "admitted") + 1);
  if (auditEvent.event !== "handed-off") return sinceAdmission.some(same);
  return sinceAdmission.some(({ event, attempt }) => event === "handed-off" && attempt === auditEvent.attempt);
}

/** Seeds the chain with the run ID, so that a record copied from another run fails verification. */
function chainSeed(runId: string): string {
  return `agentmatic residency 1 ${runId}`;
}

function hashEntry(
  previousHash: string,
  entry: AuditEvent & { readonly seq: number },
  key: Uint8Array | undefined,
): string {
  const bytes = encoder.encode(JSON.stringify([previousHash, entry.seq, canonicalJson(entry)]));
  return bytesToHex(key ? hmac(sha256, key, bytes) : sha256(bytes));
}

/** Serializes to an array, so that the hash does not depend on the order of object keys. */
function canonicalJson({
  atMs,
  event,
  region,
  store,
  worker,
  attempt,
  gate,
  reason,
  regions = [],
}: AuditEvent): string {
  return JSON.stringify([atMs, event, region, store.id, store.region, worker, attempt, gate, reason, regions]);
}
