/** Reads one page of a tenant's run records in ID order, whether or not their IDs have its prefix. */

import type { RunRecord, RunStatus } from "../../../run/run-record.ts";
import type { RunQuery } from "../../../run/store/run-store-interface.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";
import { storesOf } from "../../../storage/search/execute-search.ts";
import { isInTenant, type TenantScope, tenantScopes } from "../../../storage/search/tenant-scopes.ts";
import { compareInTenant, type IdRange, isInRange, rangesAfter, readRange } from "./tenant-id-order.ts";

export interface TenantRunQuery {
  readonly tenant: string;
  /** What a store is asked for where its index is not used. */
  readonly records: RunQuery;
  /** If set, every store has an index, which finds the runs with these statuses. */
  readonly indexedStatuses: readonly RunStatus[] | undefined;
  /** Lets an index skip the runs of other graphs. */
  readonly graph: string | undefined;
}

export async function readTenantRuns(saver: Saver, query: TenantRunQuery): Promise<RunRecord[]> {
  const pages = await Promise.all((await storesOf(saver)).map(([zone, store]) => readZone(zone, store, query)));
  const byId = new Map(pages.flat().map((record) => [record.spec.runId, record]));
  const ids = [...byId.keys()].sort((a, b) => compareInTenant(a, b, query.tenant));
  return ids.slice(0, query.records.limit).map((id) => byId.get(id)!);
}

async function readZone(zone: string, store: Saver, query: TenantRunQuery): Promise<RunRecord[]> {
  const { tenant, records, indexedStatuses } = query;
  const { prefixed, others } = rangesAfter(records.after ?? "", zone, tenant);
  const scopes = await tenantScopes(zone, store, { tenant, confinedTo: tenant });
  const readScopes = (range: IdRange) =>
    store.searchIndex
      ? scopes.map((scope) => readIndex(store, query, range, { ...scope, skipsPrefixedIds: range !== prefixed }))
      : // The scope of the term takes a scan of all runs, which covers the other scope too.
        [scanStore(store, query, range, scopes.at(-1))];
  const own = indexedStatuses ? readScopes(prefixed) : [scanStore(store, query, prefixed)];
  return (await Promise.all([...own, ...others.flatMap(readScopes)])).flat();
}

function scanStore(
  store: Saver,
  { tenant, records }: TenantRunQuery,
  range: IdRange,
  { tenantPrefix }: TenantScope = {},
): Promise<RunRecord[]> {
  const query = { ...records, ...range, ...(tenantPrefix && { threadPrefix: tenantPrefix }) };
  return readRange(range, records.limit, {
    read: (after) => store.listRuns({ ...query, after }),
    idOf: ({ spec }) => spec.runId,
    accepts: ({ spec }) => isInTenant(store, spec, tenant),
  });
}

async function readIndex(
  store: Saver,
  { tenant, records: { threadId, limit }, indexedStatuses: statuses, graph }: TenantRunQuery,
  range: IdRange,
  scope: TenantScope & { readonly skipsPrefixedIds: boolean },
): Promise<RunRecord[]> {
  const query = { ...scope, statuses, threadId, graph, terms: [], limit };
  const found: RunRecord[] = [];
  for (let { after } = range; found.length < limit; ) {
    const hits = await store.searchIndex!.runs({ ...query, afterId: after });
    const ids = hits.map(({ id }) => id).filter((id) => isInRange(id, range));
    for (const run of await Promise.all(ids.map((id) => store.getRun(id, { omitInput: true }))))
      if (run && (await isInTenant(store, run.spec, tenant))) found.push(run);
    if (ids.length < limit) break;
    after = ids.at(-1)!;
  }
  return found;
}
