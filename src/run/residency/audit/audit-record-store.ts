/** Stores audit records as documents. Updates use compare-and-set, so concurrent writers lose no entries. */
import { AgentmaticError } from "../../../errors.ts";
import type { Ports } from "../../../ports.ts";
import { hashSubjectKey, keysOfOwner } from "../../data-subject.ts";
import { isObject } from "../../request/field-validators.ts";
import type { RunSpec } from "../../run-record.ts";
import { writeDocument } from "../../store/collections.ts";
import { isUnreadable, retryOnConflict } from "../../store/document-scans-and-updates.ts";
import type { DocumentStore } from "../../store/document-store-interface.ts";
import { fromCompanionId } from "../../store/langgraph-thread-ids.ts";
import type { RunStore } from "../../store/run-store-interface.ts";
import { type AuditEntry, type AuditEvent, type AuditRecord, appendAuditEvents } from "./audit-record.ts";
import { installedAuditKey } from "./signing-key.ts";

/** The saver methods needed to store audit records. */
export interface AuditStorage extends RunStore, Pick<DocumentStore, "getDocument" | "putDocument" | "deleteDocument"> {}

/** Lets erasure find a record after its run is deleted. It is not part of the hash chain. */
export interface Attribution {
  readonly threadId?: string | undefined;
  /** Hashed, so that a record which outlives its thread keeps no names. */
  readonly subjectHashes?: readonly string[] | undefined;
}

interface StoredAuditRecord extends Pick<AuditRecord, "keyed" | "entries">, Attribution {
  readonly format: number;
}

const format = 1;
/** Allows for this many concurrent writers to one record. */
const maxAttempts = 50;
/** Fits in the space that a full record has left. */
const maxSubjectHashes = 12;
export const auditRecordPrefix = "evidence/";
const encoder = new TextEncoder();
const decoder = new TextDecoder();

export class AuditRecordStore {
  readonly #store: AuditStorage;
  readonly #ports: Pick<Ports, "ids" | "logger">;

  constructor(store: AuditStorage, ports: Pick<Ports, "ids" | "logger">) {
    this.#store = store;
    this.#ports = ports;
  }

  /** Creates the record and returns its version, or undefined if it already exists. */
  async create(spec: RunSpec, event: AuditEvent): Promise<string | undefined> {
    try {
      return await this.#put(
        appendAuditEvents(emptyRecord(spec.runId), [event], installedAuditKey()),
        null,
        attributionOf(spec),
      );
    } catch (thrown) {
      if (AgentmaticError.is(thrown, "Conflict")) return undefined;
      throw thrown;
    }
  }

  /** Appends the events that are not yet recorded. Throws `Conflict` after `maxAttempts` concurrent changes. */
  async append(runId: string, events: readonly AuditEvent[]): Promise<void> {
    const store = this.#store;
    for (let tries = 0; tries < maxAttempts; tries++) {
      const found = await store.getDocument(auditRecordPrefix + runId);
      // A rejection never creates a record, because the run may belong to a different store.
      if (!found && events.every(({ event }) => event === "refused")) return;
      // A worker may still be executing a run that has been erased. Only an admission is recorded ahead of its run.
      const needsRun = !found && !events.some(({ event }) => event === "admitted");
      if (needsRun && !(await store.getRun(runId))) return;
      const before = found ? decodeAuditRecord(runId, found.value) : emptyRecord(runId);
      const key = before.keyed ? installedAuditKey() : undefined;
      if (before.keyed && !key) {
        const text = `Cannot update the signed residency record of run ${runId}. Set AGENTMATIC_AUDIT_KEY in every process.`;
        throw new AgentmaticError("FailedPrecondition", text);
      }
      const next = appendAuditEvents(before, events, key);
      if (next.entries.length === before.entries.length) return;
      try {
        const version = await this.#put(next, found?.version ?? null, found && readAttribution(found.value));
        if (needsRun) await this.discard(runId, version);
        return;
      } catch (thrown) {
        if (!AgentmaticError.is(thrown, "Conflict")) throw thrown;
      }
    }
    throw new AgentmaticError(
      "Conflict",
      `Cannot update the residency record of run ${runId} after ${maxAttempts} write conflicts. Try again.`,
    );
  }

  /** Deletes the record of a run that was rejected or erased, unless a run with its ID and a residency rule exists. */
  async discard(runId: string, version: string): Promise<void> {
    const store = this.#store;
    try {
      const run = await store.getRun(runId, { omitInput: true });
      if (!run?.spec.residency) await store.deleteDocument(auditRecordPrefix + runId, version);
    } catch (thrown) {
      const { code } = AgentmaticError.from(thrown);
      this.#ports.logger.log("warn", "Failed to delete the residency record of a rejected run", { runId, code });
    }
  }

  /** Call this before deleting a run. Releases before 0.3 stored no attribution. */
  async attribute(spec: RunSpec): Promise<void> {
    try {
      await retryOnConflict(async () => {
        const found = await this.#store.getDocument(auditRecordPrefix + spec.runId);
        if (!found) return;
        const [stored, own] = [readAttribution(found.value).subjectHashes, attributionOf(spec)];
        // A run that reuses a deleted run's ID also continues its record.
        const subjectHashes = [...new Set([...(stored ?? []), ...own.subjectHashes!])].slice(-maxSubjectHashes);
        if (subjectHashes.join() === stored?.join()) return;
        await this.#put(decodeAuditRecord(spec.runId, found.value), found.version, { ...own, subjectHashes });
      });
    } catch (thrown) {
      // Erasure reports a record that it cannot decrypt, and a deletion must not fail because of one.
      if (!isUnreadable(thrown)) throw thrown;
    }
  }

  async #put(
    { runId, keyed, entries }: AuditRecord,
    expected: string | null,
    attribution?: Attribution,
  ): Promise<string> {
    const stored: StoredAuditRecord = { format, keyed, entries, ...attribution };
    const value = encoder.encode(JSON.stringify(stored));
    const version = this.#ports.ids.next();
    await writeDocument(this.#store, { key: `${auditRecordPrefix}${runId}`, version, expected, value });
    return version;
  }
}

function emptyRecord(runId: string): AuditRecord {
  return { runId, keyed: installedAuditKey() !== undefined, entries: [] };
}

/** Returns undefined if the run has no audit record. Throws `DataLoss` if the record is corrupt. */
export async function loadAuditRecord(
  store: Pick<DocumentStore, "getDocument">,
  runId: string,
): Promise<AuditRecord | undefined> {
  const found = await store.getDocument(auditRecordPrefix + runId);
  return found && decodeAuditRecord(runId, found.value);
}

export function decodeAuditRecord(runId: string, bytes: Uint8Array): AuditRecord {
  const stored = tryParseJson(bytes);
  if (!isObject(stored) || !Array.isArray(stored.entries) || !stored.entries.every(isEntry)) {
    throw new AgentmaticError("DataLoss", `The residency audit record of run ${runId} is corrupt.`);
  }
  if (stored.format === format) return { runId, keyed: stored.keyed === true, entries: stored.entries };
  const text = `The residency record of run ${runId} has format ${stored.format}, but this version reads format ${format}. Upgrade agentmatic.`;
  throw new AgentmaticError("FailedPrecondition", text);
}

export function readAttribution(bytes: Uint8Array): Attribution {
  const stored = tryParseJson(bytes);
  if (!isObject(stored) || typeof stored.threadId !== "string") return {};
  return {
    threadId: stored.threadId,
    subjectHashes: Array.isArray(stored.subjectHashes) ? stored.subjectHashes : undefined,
  };
}

function attributionOf(spec: RunSpec): Attribution {
  const threadId = fromCompanionId(spec.threadId) ?? spec.threadId;
  return { threadId, subjectHashes: keysOfOwner(spec, threadId).map(hashSubjectKey) };
}

function isEntry(value: unknown): value is AuditEntry {
  return isObject(value) && isObject(value.store);
}

function tryParseJson(bytes: Uint8Array): unknown {
  try {
    return JSON.parse(decoder.decode(bytes));
  } catch {
    return undefined;
  }
}
