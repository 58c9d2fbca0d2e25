/** Finds whose run it is from the thread's stored runs, where the run itself does not say. */

import { resolveMemoryScope, type ScopedRun, scopedOwnerOf } from "../../run/memory-scope.ts";
import { type Owner, ownerOf, tenantOf } from "../../run/owner.ts";
import { eachRun } from "../../run/store/run-store-interface.ts";
import { loadThreadRecord } from "../../run/store/thread-record.ts";
import { callersOf } from "../checkpoint/erasure/callers-for-erasure.ts";
import type { Saver } from "../checkpoint/saver.ts";

/** How many of a thread's runs are read to find the owner of a run that names none. */
const sampledRuns = 10;

type OwnedRun = ScopedRun & { readonly threadId: string };

/**
 * An operator may continue a person's thread without naming them. What that run remembers comes from their conversation, so
 * it is as private as in their own runs.
 */
export async function findWriter(saver: Saver, run: OwnedRun, tenant: string | undefined): Promise<Owner> {
  const memoryScope = resolveMemoryScope(run);
  if (run.user || memoryScope === "tenant") return scopedOwnerOf(run);
  const runs = await saver.listRuns({ threadId: run.threadId, limit: sampledRuns, strict: false });
  const personal = runs.map(({ spec }) => spec).filter((spec) => spec.user && tenantOf(spec) === tenant);
  const isOnePerson = new Set(personal.map(({ user }) => user)).size === 1;
  return isOnePerson ? { ...ownerOf(personal[0]!), ...(memoryScope && { memoryScope }) } : ownerOf(run);
}

/**
 * Returns the tenant that the run states, or else that of its thread.
 *
 * A thread belongs to a tenant if its ID has the tenant's prefix and the tenant has used it. The prefix alone is not
 * enough, since any ID may contain a slash. Nor is this run's caller, since an operator may resume a tenant's thread.
 */
export async function findTenant(saver: Saver, run: OwnedRun): Promise<string | undefined> {
  const { threadId, caller, user, tenant } = run;
  if (tenant !== undefined || (user && caller)) return tenantOf(run);
  const [, prefix] = /^(?:[a-z0-9-]+::)?([\w.@-]{1,64})\//.exec(threadId) ?? [];
  if (user && prefix === user) return undefined;
  if (!caller && !user) {
    const earlier = await saver.listRuns({ threadId, limit: sampledRuns, strict: false });
    const stated = earlier.map(({ spec }) => tenantOf(spec)).find(Boolean);
    if (stated) return stated;
  }
  if (prefix === undefined || prefix === caller) return prefix;
  for await (const { spec } of eachRun(saver, { threadId, limit: 100 }))
    if (callersOf(spec).includes(prefix)) return prefix;
  return (await loadThreadRecord(saver, threadId))?.caller === prefix ? prefix : undefined;
}
