/** Keeps the names of those who answer in someone else's thread. In the run's record, a name could be erased only with the whole thread. */

import type { Ids } from "../../../ports.ts";
import { type Owned, tenantOf } from "../../../run/owner.ts";
import { hashJson } from "../../../run/request/metadata.ts";
import { noteOf, type RunAnswer, type RunNote, type RunSpec, type RunState } from "../../../run/run-record.ts";
import type { DocumentKey } from "../../../run/store/collections.ts";
import { threadKeyPrefix } from "../../../run/store/document-index.ts";
import {
  deleteIfUnchanged,
  putIfAbsent,
  readVersionedDocument,
  sweepDocuments,
} from "../../../run/store/document-scans-and-updates.ts";
import {
  type DocumentStore,
  damagedDocument,
  type StoredDocument,
} from "../../../run/store/document-store-interface.ts";

export interface ApproverRecord {
  readonly threadId: string;
  /** The run that got the answer. */
  readonly runId: string;
  /** The tenants that the approver may belong to, with "" for none. */
  readonly tenants: readonly string[];
  readonly answer: RunAnswer;
}

const prefix = "approver/";
const format = 1;

/** Stores who sent the resume `spec`, unless it is the owner of the paused run. Returns what the run's own record may hold. */
export async function recordApprover(
  store: DocumentStore,
  spec: RunSpec & Pick<RunAnswer, "subject">,
  paused: RunSpec,
  ids: Ids,
): Promise<NonNullable<RunNote["answer"]>> {
  const { runId: resumeId, subject, caller, user, createdAtMs: atMs } = spec;
  const answer = { ...(subject && { subject }), ...(caller && { caller }), ...(user && { user }), atMs };
  if ([subject, caller, user].every((name) => !name || name === paused.user || name === paused.caller)) return answer;
  // Staff who name no tenant may belong to the thread's, or to none.
  const stated = tenantOf(spec);
  const tenants = stated ? [stated] : ["", tenantOf(paused) ?? []].flat();
  await storeApprover(store, resumeId, { threadId: paused.threadId, runId: paused.runId, tenants, answer }, ids);
  return { atMs, resumeId };
}

/** A repeated request does not replace the approver. */
export async function storeApprover(
  store: DocumentStore,
  resumeId: string,
  record: ApproverRecord,
  ids: Ids,
): Promise<void> {
  const value = new TextEncoder().encode(JSON.stringify({ format, ...record }));
  await putIfAbsent(store, { key: approverKey(record.threadId, resumeId), value, version: ids.next() });
}

/** Returns one of the run's answers, by default the latest. It has no names once the approver is erased. */
export async function readAnswer(
  store: DocumentStore,
  run: { readonly spec: Pick<RunSpec, "threadId">; readonly state: Pick<RunState, "history"> },
  noted: RunNote["answer"] = noteOf(run.state).answer,
): Promise<RunAnswer | undefined> {
  if (noted?.resumeId === undefined) return noted;
  return (await readApprover(store, run.spec.threadId, noted.resumeId)) ?? { atMs: noted.atMs };
}

/** Returns who has sent a resume, unless it was the run's owner. */
async function readApprover(store: DocumentStore, threadId: string, resumeId: string): Promise<RunAnswer | undefined> {
  const document = await store.getDocument(approverKey(threadId, resumeId));
  return document && decodeApprover(document).answer;
}

export async function deleteApprovers(
  store: DocumentStore,
  threadId: string,
  runIds: readonly string[],
  beforeMs: number = Number.POSITIVE_INFINITY,
): Promise<void> {
  await sweepDocuments(store, threadKeyPrefix(prefix, threadId), async (document) => {
    const { runId, answer } = decodeApprover(document);
    if (runIds.includes(runId) && answer.atMs < beforeMs) await deleteIfUnchanged(store, document);
  });
}

export function decodeApprover(document: StoredDocument): ApproverRecord {
  const record = readVersionedDocument(document, format) as Partial<ApproverRecord>;
  if (!record.answer || !Array.isArray(record.tenants)) throw damagedDocument(document.key);
  return record as ApproverRecord;
}

/** Each of the names may be a person's. */
export function ownersOfApprover({ tenants, answer: { user, subject, caller } }: ApproverRecord): Owned[] {
  const names = [user, subject, caller].filter((name) => name !== undefined);
  return tenants.flatMap((tenant) => names.map((name) => ({ tenant, user: name })));
}

function approverKey(threadId: string, resumeId: string): DocumentKey {
  return `${threadKeyPrefix(prefix, threadId)}${hashJson(resumeId, 32)}`;
}
