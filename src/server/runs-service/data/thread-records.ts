/** Creates, reads, updates and deletes single threads. */

import { AgentmaticError } from "../../../errors.ts";
import type {
  CreateThreadRequest,
  PatchThreadRequest,
  ThreadRequest,
  ThreadView,
} from "../../../run/api/thread-search-and-store-api.ts";
import { zoned } from "../../../run/ids.ts";
import { checkMetadata, definedEntries } from "../../../run/request/check-metadata.ts";
import { checkOneOf } from "../../../run/request/field-validators.ts";
import type { JsonObject } from "../../../run/request/json-types.ts";
import { cachedIdentity } from "../../../run/store/cached-identity.ts";
import { retryOnConflict } from "../../../run/store/document-scans-and-updates.ts";
import type { StoredDocument } from "../../../run/store/document-store-interface.ts";
import {
  decodeThreadRecord,
  encodeThreadRecord,
  type ThreadRecord,
  threadRecordPrefix,
} from "../../../run/store/thread-record.ts";
import { touchThread } from "../../../storage/checkpoint/langgraph/companion-thread.ts";
import { replaceDocument } from "../../../storage/retention/collections/declared-documents.ts";
import { deleteThread } from "../../../storage/retention/deletion/delete-thread.ts";
import { claimThreadForTenant } from "../../../storage/waits/thread-tenant.ts";
import { checkThreadAccess, resolveWriter } from "./check-access.ts";
import type { DataOptions } from "./data-options.ts";
import { companionWithState, findThread, requireThread } from "./find-thread.ts";
import { viewThread } from "./view-thread.ts";

export async function createThread(options: DataOptions, request: CreateThreadRequest): Promise<ThreadView> {
  const { ids, clock } = options.ports;
  const { metadata = {}, ifExists } = request;
  checkMetadata(metadata);
  checkOneOf("ifExists", ifExists, ["reject", "return"]);
  const { residency, ...owner } = resolveWriter(options, request.context);
  const threadId = request.threadId ?? zoned((await cachedIdentity(options.saver)).zone, ids.next());
  await checkThreadAccess(options, { ...request, threadId });
  await claimThreadForTenant(options.saver, threadId, owner, options.ports, "AlreadyExists");
  return await retryOnConflict(async () => {
    const existing = await findThread(options, threadId);
    if (existing && ifExists === "return") return await viewThread(options, existing);
    if (existing)
      throw new AgentmaticError(
        "AlreadyExists",
        `Thread ${threadId} already exists. Set ifExists to "return" to reuse it.`,
      );
    // The rule is stored first, so that the metadata never exists without it.
    await options.enforcer.checkThread(threadId, residency);
    const nowMs = clock.wallMs();
    const fields = { metadata, createdAtMs: nowMs, updatedAtMs: nowMs };
    await putRecord(options, threadId, { ...fields, ...owner });
    return { threadId, status: "idle", ...fields };
  });
}

export async function getThread(options: DataOptions, request: ThreadRequest): Promise<ThreadView> {
  await checkThreadAccess(options, request);
  return await viewThread(options, await requireThread(options, request.threadId));
}

export async function patchThread(options: DataOptions, request: PatchThreadRequest): Promise<ThreadView> {
  const { threadId } = request;
  const { ports, callerRule, saver, enforcer } = options;
  checkMetadata(request.metadata);
  await checkThreadAccess(options, request);
  return await retryOnConflict(async () => {
    const document = await saver.getDocument(threadRecordPrefix + threadId);
    const thread = await requireThread(options, threadId);
    const previous = document ? decodeThreadRecord(document) : { metadata: {}, createdAtMs: thread.createdAtMs };
    const metadata = mergeMetadata(previous.metadata, request.metadata);
    if (callerRule) await enforcer.checkThread(threadId, callerRule);
    await putRecord(options, threadId, { ...previous, metadata, updatedAtMs: ports.clock.wallMs() }, document);
    // A metadata change postpones the thread's expiry.
    await touchThread(saver, threadId, ports.clock.wallMs());
    return await viewThread(options, thread);
  });
}

export async function removeThread(options: DataOptions, request: ThreadRequest): Promise<void> {
  const { threadId } = request;
  const { ports, saver } = options;
  await checkThreadAccess(options, request);
  // An imported LangGraph.js thread has its residency rule on the companion.
  if (!(await saver.head(threadId))) await companionWithState(options, threadId);
  await deleteThread(saver, threadId, { ports });
}

async function putRecord(
  options: DataOptions,
  threadId: string,
  record: ThreadRecord,
  previous?: StoredDocument,
): Promise<void> {
  const { ids, clock } = options.ports;
  const write = { ...encodeThreadRecord(threadId, record), version: ids.next() };
  await replaceDocument(options.saver, previous, write, clock.wallMs());
}

function mergeMetadata(current: JsonObject, patch: JsonObject): JsonObject {
  const entries = [...Object.entries(current), ...definedEntries(patch)].filter(([key]) => patch[key] !== null);
  const merged = Object.fromEntries(entries);
  checkMetadata(merged);
  return merged;
}
