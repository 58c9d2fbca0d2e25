/**
 * A thread belongs to the first tenant that uses it. A call that names another tenant is refused, and a call without a tenant counts as
 * the operator's. The owner is stored in a document, so that only one of two concurrent claims succeeds.
 */

import { AgentmaticError } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import { hasTenantPrefix } from "../../run/ids.ts";
import { isOtherTenant, namedTenant, type Owned } from "../../run/owner.ts";
import type { RunSpec } from "../../run/run-record.ts";
import { putIfAbsent, readVersionedDocument } from "../../run/store/document-scans-and-updates.ts";
import { damagedDocument, type StoredDocument } from "../../run/store/document-store-interface.ts";
import { loadThreadRecord } from "../../run/store/thread-record.ts";
import type { Saver } from "../checkpoint/saver.ts";
import { readSignals } from "./messages/stored-messages.ts";

const prefix = "tenant/";
const format = 1;
/** How many runs are read to find the tenant of a thread that has no document. */
const sampledRuns = 20;

export interface ThreadTenant {
  readonly tenant: string;
  readonly atMs: number;
  /** The user whose signal has claimed the thread. The thread may never start, so erasing that user deletes the document. */
  readonly user?: string;
}

/** Throws `NotFound` if `caller` names a tenant, and another one owns the thread. */
export async function checkThreadTenant(saver: Saver, threadId: string, caller: Owned): Promise<void> {
  const tenant = namedTenant(caller);
  if (tenant !== undefined && (await isOtherTenantsThread(saver, threadId, tenant))) throw otherTenantError("NotFound");
}

export async function isOtherTenantsThread(saver: Saver, threadId: string, tenant: string): Promise<boolean> {
  return isOtherTenant(await findOwner(saver, threadId, tenant), { tenant });
}

/** Whether the thread is in use for another tenant or for none. A caller that a server confines to `tenant` must not reach it. */
export async function isThreadOutsideTenant(saver: Saver, threadId: string, tenant: string): Promise<boolean> {
  const owner = await findOwner(saver, threadId, tenant);
  if (owner || hasTenantPrefix(threadId, tenant)) return isOtherTenant(owner, { tenant });
  const [record, head, [run]] = await Promise.all([
    loadThreadRecord(saver, threadId),
    saver.head(threadId),
    saver.listRuns({ threadId, limit: 1, omitInput: true, strict: false }),
  ]);
  if (!record && !head?.checkpointId && !run) return false;
  // The tenant may have claimed the thread and started it since the first read.
  return namedTenant((await findOwner(saver, threadId, tenant)) ?? {}) !== tenant;
}

/** Throws `code` if `isThreadOutsideTenant`. */
export async function checkThreadIsInTenant(
  saver: Saver,
  threadId: string,
  tenant: string,
  code: "AlreadyExists" | "NotFound",
): Promise<void> {
  if (await isThreadOutsideTenant(saver, threadId, tenant)) throw otherTenantError(code);
}

/** Returns the tenant that owns the thread, if any. */
export async function findThreadTenant(saver: Saver, threadId: string): Promise<string | undefined> {
  return namedTenant((await findOwner(saver, threadId)) ?? {});
}

/** Returns the tenant that a run names, or else that of its thread, which an operator may continue without naming anyone. */
export async function findRunTenant(saver: Saver, spec: RunSpec): Promise<string | undefined> {
  return namedTenant(spec) ?? (await findThreadTenant(saver, spec.threadId));
}

/** Whether a tenant has claimed a thread whose ID starts with `idPrefix`, and not with its own name. */
export async function hasClaimedThreads(store: Saver, idPrefix = ""): Promise<boolean> {
  const after = prefix + idPrefix;
  const [first] = await store.listDocuments({ prefix, after, limit: 1, omitValues: true });
  return first?.key.startsWith(after) === true;
}

/** Makes the tenant that `caller` names the thread's owner. Throws `code` if another one owns it. */
export async function claimThreadForTenant(
  saver: Saver,
  threadId: string,
  caller: Owned,
  { clock, ids }: Ports,
  code: "AlreadyExists" | "NotFound",
  user?: string,
): Promise<void> {
  const tenant = namedTenant(caller);
  if (tenant === undefined) return;
  let owner = await findOwner(saver, threadId, tenant);
  if (!owner?.isStored && !isOtherTenant(owner, caller) && !hasTenantPrefix(threadId, tenant)) {
    const value = new TextEncoder().encode(JSON.stringify({ format, tenant, atMs: clock.wallMs(), user }));
    const isFirst = await putIfAbsent(saver, { key: `${prefix}${threadId}`, version: ids.next(), value });
    if (!isFirst) owner = await readStored(saver, threadId);
  }
  if (isOtherTenant(owner, caller)) throw otherTenantError(code);
}

/** Throws `DataLoss` if the document is corrupt. */
export function decodeThreadTenant(document: StoredDocument): ThreadTenant {
  const { tenant, atMs, user } = readVersionedDocument(document, format);
  if (typeof tenant !== "string" || typeof atMs !== "number") throw damagedDocument(document.key);
  return { tenant, atMs, ...(typeof user === "string" && { user }) };
}

type FoundOwner = (Owned & { readonly isStored?: true }) | undefined;

/** With the prefix of the `expected` tenant, only the document is read, because another tenant that uses such an ID always stores one. */
async function findOwner(saver: Saver, threadId: string, expected?: string): Promise<FoundOwner> {
  const stored = await readStored(saver, threadId);
  if (stored || (expected !== undefined && hasTenantPrefix(threadId, expected))) return stored;
  return await findFirstTenant(saver, threadId);
}

async function readStored(saver: Saver, threadId: string): Promise<FoundOwner> {
  const document = await saver.getDocument(prefix + threadId);
  return document && { tenant: decodeThreadTenant(document).tenant, isStored: true };
}

/** Infers the owner of a thread without a tenant document: one from before release 0.8, an imported one, or one that needed none. */
async function findFirstTenant(saver: Saver, threadId: string): Promise<FoundOwner> {
  const [record, runs, signals] = await Promise.all([
    loadThreadRecord(saver, threadId),
    saver.listRuns({ threadId, limit: sampledRuns, omitInput: true, strict: false }),
    readSignals(saver, threadId),
  ]);
  const specs = runs.toSorted((a, b) => a.ticket - b.ticket).map(({ spec }) => spec);
  return [record ?? {}, ...specs, ...signals].find((owner) => namedTenant(owner) !== undefined);
}

function otherTenantError(code: "AlreadyExists" | "NotFound"): AgentmaticError {
  const text =
    code === "NotFound"
      ? "threadId: this tenant has no thread with this ID."
      : "threadId: another tenant has a thread or a run with this ID. Make the ID unique among all tenants, for example with the tenant's name as a prefix.";
  return new AgentmaticError(code, text, { details: { field: "threadId" } });
}
