/** A resume has no record. If its caller has chosen a `runId`, a document leads from that ID to the run, and makes a repetition safe. */

import type { ErrorValue } from "../../../errors.ts";
import type { Ports } from "../../../ports.ts";
import type { RunSpec, RunStatus } from "../../../run/run-record.ts";
import {
  decodeIndexEntry,
  deleteIndexEntries,
  dueKeyPrefix,
  eachThreadLink,
  type IndexFields,
  writeIndexedDocument,
} from "../../../run/store/document-index.ts";
import { eachDocument, readVersionedDocument, retryOnConflict } from "../../../run/store/document-scans-and-updates.ts";
import { damagedDocument, type StoredDocument } from "../../../run/store/document-store-interface.ts";
import { sortableTime } from "../../../run/store/timer-documents.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import type { StoredResume } from "../messages/stored-messages.ts";

/** Where a run begins to apply a resume. */
export interface ResumeStart {
  readonly attempt: number;
  /** The thread's commit number and checkpoint before that attempt. */
  readonly afterSeq: number;
  readonly checkpointId?: string | undefined;
}

/** How the run's previous request ended. */
export interface EarlierRequest {
  readonly status: RunStatus;
  readonly checkpointId?: string | undefined;
  readonly error?: ErrorValue | undefined;
  /** Only for the run's submission, whose metadata a resume replaces in the record. */
  readonly metadata?: string | undefined;
  /** Set if a client of the LangGraph API has deleted the submission. */
  readonly isDeleted?: true;
}

/** `inputHash` is that of the resume's request, and `metadata` what the run has once it has accepted the resume. */
export interface ResumeAlias
  extends Pick<RunSpec, "runId" | "threadId" | "inputHash" | "metadata">,
    Pick<StoredResume, "id" | "sentAtMs" | "checkpointId" | "questions"> {
  /** The key of the resume's message. */
  readonly key: string;
  /** The run's attempt when the resume was sent. A later one applies it. */
  readonly attempt: number;
  /** The thread's commit number at that time. */
  readonly afterSeq: number;
  /** Set if the run had failed or was cancelled, so that the resume reopens it. */
  readonly reopens?: true;
  /** Set once the message is stored. Until then, a repeated request sends it. */
  readonly isSent?: true;
  /** Tells the run from a later one with the same ID. */
  readonly runCreatedAtMs: number;
  readonly before: EarlierRequest;
  /** Set if the LangGraph API's streams on other replicas must find the resume. */
  readonly isAnnounced?: true;
  /** Stored by the run if it was busy when the resume was sent. Otherwise it begins with the next attempt. */
  readonly began?: ResumeStart;
  /** Why the resume was refused, if its message has no reply that says so. */
  readonly refusal?: ErrorValue;
  /** Set if a client of the LangGraph API has cancelled the resume before the run accepted it. */
  readonly isWithdrawn?: true;
  /** Set if such a client has deleted it. */
  readonly isDeleted?: true;
}

/** An alias with the version of its document. */
export type StoredAlias = ResumeAlias & { readonly version: string };

const prefix = "resume/";
const format = 1;
const orderPrefix = "resume.";
/** Above every time and attempt. Subtracting from it puts the newest link first. */
const maxOrdinal = 10 ** 13 - 1;

export async function readResumeAlias(saver: Saver, id: string): Promise<StoredAlias | undefined> {
  const document = await saver.getDocument(prefix + id);
  return document && decodeResumeAlias(document);
}

/** Yields the aliases of a thread's resumes, or only of the runs that were created at one time, newest first. */
export async function* eachResumeAlias(
  saver: Saver,
  threadId: string,
  runCreatedAtMs?: number,
): AsyncGenerator<ResumeAlias, void> {
  const seen = new Set<string>();
  const order = orderPrefix + (runCreatedAtMs === undefined ? "" : descending(runCreatedAtMs));
  for await (const entry of eachThreadLink(saver, threadId, order)) {
    const id = decodeIndexEntry(entry).key.slice(prefix.length);
    const alias = seen.has(id) ? undefined : await readResumeAlias(saver, id);
    seen.add(id);
    if (alias?.threadId === threadId) yield alias;
  }
}

/** Yields the ID of each resume of the LangGraph API since a time, on any thread of one store. It may not have been sent yet. */
export async function* eachRecentResumeId(store: Saver, sinceMs: number): AsyncGenerator<string, void> {
  const duePrefix = dueKeyPrefix(prefix);
  for await (const entry of eachDocument(store, duePrefix, { after: duePrefix + sortableTime(sinceMs), strict: false }))
    yield decodeIndexEntry(entry).key.slice(prefix.length);
}

/** Whether the metadata is that of a run of the LangGraph API, whose clients see each resume as a run. */
export function showsResumesAsRuns({ metadata }: Pick<RunSpec, "metadata">): boolean {
  return metadata?.includes('"__langgraph__":') === true;
}

/** The time of sending serves as the due time, by which other replicas find a new resume. */
export function indexFieldsOf(alias: ResumeAlias): IndexFields {
  const { threadId, runCreatedAtMs, attempt, sentAtMs } = alias;
  const linkOrder = orderPrefix + [runCreatedAtMs, attempt, sentAtMs].map(descending).join("");
  return { threadId, linkOrder, dueMs: alias.isAnnounced && sentAtMs };
}

/** Call this under the run's claim, before the commit that accepts a resume whose message has `isQueued`. */
export async function storeResumeStart(saver: Saver, id: string, began: ResumeStart, ports: Ports): Promise<void> {
  await retryOnConflict(async () => {
    const alias = await readResumeAlias(saver, id);
    if (alias && alias.began?.attempt !== began.attempt) await writeResumeAlias(saver, { ...alias, began }, ports);
  });
}

function descending(ordinal: number): string {
  return `${String(maxOrdinal - Math.floor(ordinal)).padStart(13, "0")}.`;
}

/** Stores a new alias, or replaces the version that it was read with. Throws `Conflict`. */
export async function writeResumeAlias(
  saver: Saver,
  { version: expected, ...alias }: ResumeAlias & { readonly version?: string | undefined },
  { clock, ids }: Pick<Ports, "clock" | "ids">,
): Promise<StoredAlias> {
  const value = new TextEncoder().encode(JSON.stringify({ format, ...alias }));
  const write = { key: `${prefix}${alias.id}` as const, version: ids.next(), expected: expected ?? null, value };
  const fields = indexFieldsOf(alias);
  const version = await writeIndexedDocument(saver, write, { fields, previous: fields, nowMs: clock.wallMs() });
  return { ...alias, version };
}

/** Throws `Conflict` if the alias has changed since it was read. */
export async function deleteResumeAlias(saver: Saver, alias: StoredAlias): Promise<void> {
  const { id, version } = alias;
  await saver.deleteDocument(prefix + id, version);
  await deleteIndexEntries(saver, { key: prefix + id, version, ...indexFieldsOf(alias) });
}

/** Deletes the aliases of the resumes that these runs got before `beforeMs`, so that their IDs can be used again. */
export async function deleteResumeAliases(
  saver: Saver,
  threadId: string,
  runIds: readonly string[],
  beforeMs: number = Number.POSITIVE_INFINITY,
): Promise<void> {
  for await (const entry of eachThreadLink(saver, threadId)) {
    const { key } = decodeIndexEntry(entry);
    const alias = key.startsWith(prefix) ? await readResumeAlias(saver, key.slice(prefix.length)) : undefined;
    if (alias?.threadId === threadId && runIds.includes(alias.runId) && alias.sentAtMs < beforeMs)
      await deleteResumeAlias(saver, alias);
  }
}

/** Throws `DataLoss` if the document is corrupt. */
export function decodeResumeAlias(document: StoredDocument): StoredAlias {
  const { format: _format, ...alias } = readVersionedDocument(document, format);
  if (typeof alias.runId !== "string" || typeof alias.threadId !== "string") throw damagedDocument(document.key);
  return { ...(alias as unknown as ResumeAlias), version: document.version };
}
