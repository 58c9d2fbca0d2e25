/**
 * Keeps the names of those who answer in someone else's thread. A run record never changes, so a name in it could be erased
 * only with the whole thread.
 */

import type { Ids } from "../../../ports.ts";
import { type Owned, tenantOf } from "../../../run/owner.ts";
import type { ChainLink, RunAnswer, RunSpec } from "../../../run/run-record.ts";
import type { SpecSummary } from "../../../run/run-summary.ts";
import { writeDocument } from "../../../run/store/collections.ts";
import { readVersionedDocument, retryOnConflict } from "../../../run/store/document-scans-and-updates.ts";
import {
  type DocumentStore,
  damagedDocument,
  type StoredDocument,
} from "../../../run/store/document-store-interface.ts";
import type { Saver } from "../../checkpoint/saver.ts";

export interface ApproverRecord {
  readonly threadId: string;
  /** The tenants that the approver may belong to, with "" for none. */
  readonly tenants: readonly string[];
  readonly answer: RunAnswer;
}

const prefix = "approver/";
const format = 1;

/** Stores who sent `spec`, unless it is the owner of the paused run. Returns what the run's own record may hold. */
export async function recordApprover(
  saver: Saver,
  spec: RunSpec & Pick<RunAnswer, "subject">,
  paused: RunSpec,
  ids: Ids,
): Promise<NonNullable<ChainLink["answer"]>> {
  const { runId, threadId, subject, caller, user, createdAtMs: atMs } = spec;
  const answer = { ...(subject && { subject }), ...(caller && { caller }), ...(user && { user }), atMs };
  if ([subject, caller, user].every((name) => !name || name === paused.user || name === paused.caller)) return answer;
  // Staff who name no tenant may belong to the thread's, or to none.
  const stated = tenantOf(spec);
  const record: ApproverRecord = { threadId, tenants: stated ? [stated] : ["", tenantOf(paused) ?? []].flat(), answer };
  const [key, value] = [`${prefix}${runId}` as const, new TextEncoder().encode(JSON.stringify({ format, ...record }))];
  await retryOnConflict(async () => {
    const stored = await saver.getDocument(key);
    // A repeated request must neither replace the approver nor restore an erased one.
    if (await saver.getRun(runId)) return;
    await writeDocument(saver, { key, value, version: ids.next(), expected: stored?.version ?? null });
  });
  return { atMs, runId };
}

/** Returns the chain's latest answer. It has no names once the approver is erased or the answering run has expired. */
export async function readAnswer(store: DocumentStore, { chain }: SpecSummary): Promise<RunAnswer | undefined> {
  if (chain?.answer?.runId === undefined) return chain?.answer;
  const { runId, atMs } = chain.answer;
  const document = await store.getDocument(prefix + runId);
  const answer = document && decodeApprover(document).answer;
  // Of two simultaneous requests with one run ID, the document may be that of the one that was not admitted.
  return answer?.atMs === atMs ? answer : { atMs };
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
