/** Says where a store has a tenant's runs: on the threads whose ID has its prefix, and under its search term on all other threads. */

import { hasTenantPrefix, zoned } from "../../run/ids.ts";
import { namedTenant, type TenantSources } from "../../run/owner.ts";
import { tenantTerm } from "../../run/request/metadata.ts";
import type { RunSpec } from "../../run/run-record.ts";
import type { Saver } from "../checkpoint/saver.ts";
import type { SearchQuery } from "../checkpoint/search-index-interface.ts";
import { hasClaimedThreads, isOtherTenantsThread } from "../waits/thread-tenant.ts";

export type TenantScope = Pick<SearchQuery<never>, "tenantPrefix" | "runTerm">;

/** Returns disjoint scopes that cover the tenant's runs. They may hold others too, so check each run with `isInTenant`. */
export async function tenantScopes(
  zone: string,
  store: Saver,
  { tenant, confinedTo }: TenantSources,
): Promise<TenantScope[]> {
  if (tenant === undefined) return [{}];
  const byPrefix = { tenantPrefix: zoned(zone, `${tenant}/`) };
  // Without an index, a search by term reads every tenant's runs. A store in which all tenants have tokens is spared that.
  const skipsTerm = confinedTo !== undefined && !store.searchIndex && !(await hasClaimedThreads(store));
  return skipsTerm ? [byPrefix] : [byPrefix, { runTerm: tenantTerm(tenant) }];
}

/** Whether a listing of `tenant` shows the run. A listing without a tenant shows every run. */
export async function isInTenant(saver: Saver, spec: RunSpec, tenant: string | undefined): Promise<boolean> {
  if (tenant === undefined) return true;
  const named = namedTenant(spec);
  if (named !== undefined) return named === tenant;
  return hasTenantPrefix(spec.threadId, tenant) && !(await isOtherTenantsThread(saver, spec.threadId, tenant));
}
