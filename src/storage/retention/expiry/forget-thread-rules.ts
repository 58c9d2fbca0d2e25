/** Deletes the residency rules of threads that are gone. A thread that reuses such an ID starts without a rule. */
import type { Ports } from "../../../ports.ts";
import { decodeRule, ThreadRuleStore, threadRulePrefix } from "../../../run/residency/thread-rule-store.ts";
import { documentName } from "../../../run/store/collections.ts";
import {
  deleteIfUnchanged,
  readDocumentVersion,
  sweepDocuments,
} from "../../../run/store/document-scans-and-updates.ts";
import type { Saver } from "../../checkpoint/saver.ts";
import { findLinkedDocuments, ownedCollections } from "../collections/declared-documents.ts";
import { isThreadInUse } from "./expire-documents.ts";

/** Returns how many rules were deleted. A run that is admitted meanwhile has its own copy, and restores the rule when it is claimed. */
export async function forgetThreadRules(saver: Saver, { ids }: Pick<Ports, "ids">): Promise<number> {
  let deleted = 0;
  await sweepDocuments(saver, threadRulePrefix, async (document) => {
    const threadId = documentName(document.key);
    const { rule, provisional } = decodeRule(document);
    if (provisional || (await hasData(saver, threadId)) || !(await deleteIfUnchanged(saver, document))) return;
    // A signal or a schedule may have arrived since the first check.
    if (await hasData(saver, threadId)) await new ThreadRuleStore(saver, ids).narrow(threadId, undefined, rule);
    else deleted++;
  });
  return deleted;
}

async function hasData(saver: Saver, threadId: string): Promise<boolean> {
  if (await isThreadInUse(saver, threadId, { pendingThreads: new Set(), beforeMs: 0 })) return true;
  for (const { owner, prefix } of ownedCollections()) {
    const isNamedAfterThread = owner === "thread" && prefix !== threadRulePrefix;
    if (isNamedAfterThread && (await readDocumentVersion(saver, prefix + threadId)) !== undefined) return true;
  }
  return (await findLinkedDocuments(saver, threadId)).length > 0;
}
