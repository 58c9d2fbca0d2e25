import { checkTenant } from "../../../run/owner.ts";
import { fromCompanionId } from "../../../run/store/langgraph-thread-ids.ts";
import { skipCompanions } from "../../../storage/checkpoint/langgraph/companion-thread.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";
import { searchIndexOf, storesOf } from "../../../storage/search/execute-search.ts";
import { tenantScopes } from "../../../storage/search/tenant-scopes.ts";
import { isOtherTenantsThread } from "../../../storage/waits/thread-tenant.ts";
import { compareInTenant, isInRange, rangesAfter, readRange } from "./tenant-id-order.ts";

/** Lists thread IDs in order, without the companion threads that hold LangGraph.js state. */
export async function listThreadIds(
  saver: Saver,
  limit: number,
  after: string | undefined,
): Promise<readonly string[]> {
  const ids: string[] = [];
  for (let cursor = after; ; ) {
    const page = await saver.threads({ limit, ...(cursor === undefined ? {} : { after: cursor }) });
    ids.push(...page.filter((id) => fromCompanionId(id) === undefined));
    if (ids.length >= limit || page.length < limit) return ids.slice(0, limit);
    cursor = skipCompanions(page.at(-1)!);
  }
}

/** Lists a tenant's thread IDs in order, whether or not they have its prefix. */
export async function listTenantThreadIds(
  saver: Saver,
  tenant: string,
  limit: number,
  after = "",
): Promise<readonly string[]> {
  checkTenant("tenant", tenant);
  const pages = (await storesOf(saver)).map(async ([zone, store]) => {
    const { prefixed, others } = rangesAfter(after, zone, tenant);
    const isOwn = async (id: string) => !(await isOtherTenantsThread(store, id, tenant));
    const read = (cursor: string) => store.threads({ limit, after: cursor });
    const own = await readRange(prefixed, limit, { read, idOf: (id) => id, accepts: isOwn });
    const unprefixed = (await findUnprefixed(zone, store, tenant)).filter((id) =>
      others.some((range) => isInRange(id, range)),
    );
    const found: string[] = [];
    for (const id of unprefixed) if ((await isOwn(id)) && found.push(id) === limit) break;
    return [...own, ...found];
  });
  return (await Promise.all(pages))
    .flat()
    .sort((a, b) => compareInTenant(a, b, tenant))
    .slice(0, limit);
}

/** An index orders threads only by time, so all of them are read and then sorted by ID. */
async function findUnprefixed(zone: string, store: Saver, tenant: string): Promise<string[]> {
  const [, byTerm] = await tenantScopes(zone, store, { tenant, confinedTo: tenant });
  if (!byTerm) return [];
  const hits = await searchIndexOf(store).threads({ ...byTerm, terms: [], limit: Number.MAX_SAFE_INTEGER });
  return [...new Set(hits.map(({ id }) => id))].sort((a, b) => compareInTenant(a, b, tenant));
}
