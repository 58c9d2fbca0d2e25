/** Lists runs, applying the graph, caller and user filters that stores do not support. */

import type { ListRunsRequest, RunsPage, RunView } from "../../../run/api/runs-api.ts";
import { withoutZone, zoned, zoneOf } from "../../../run/ids.ts";
import { isPlaceholderRun } from "../../../run/lifecycle/claim-only-runs.ts";
import { checkCount, checkOneOf } from "../../../run/request/field-validators.ts";
import { type RunRecord, runStatuses } from "../../../run/run-record.ts";
import type { RunQuery } from "../../../run/store/run-store-interface.ts";
import { compareCodePoints } from "../../../storage/checkpoint/code-point-order.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";

export const defaultPageSize = 100;
export const maxPageSize = 1_000;
/** Limits how many store pages one request scans. */
const maxScannedPages = 10;

/** `toView` converts a record to the form that the caller may see. */
export async function listRuns(
  saver: Pick<Saver, "listRuns" | "zones">,
  request: ListRunsRequest & { readonly tenant?: string },
  toView: (record: RunRecord) => Promise<RunView>,
): Promise<RunsPage> {
  const { statuses, threadId, graph, caller, user, tenant, limit = defaultPageSize } = request;
  checkCount("limit", limit, 1, maxPageSize);
  for (const status of statuses ?? []) checkOneOf("statuses", status, runStatuses);
  const runs: RunView[] = [];
  let { after } = request;
  for (let page = 0; page < maxScannedPages; page++) {
    const query = {
      ...(statuses && statuses.length > 0 ? { statuses } : {}),
      ...(threadId === undefined ? {} : { threadId }),
      ...(after === undefined ? {} : { after }),
      limit,
      omitInput: true,
    };
    const isRange = tenant !== undefined && threadId === undefined;
    const records = await (isRange ? listTenantRuns(saver, tenant, query) : saver.listRuns(query));
    for (const record of records) {
      const { spec } = record;
      // A tenant's IDs are adjacent within a zone, so the thread's remaining runs belong to others.
      if (tenant !== undefined && !saver.zones && !withoutZone(spec.runId).startsWith(`${tenant}/`)) return { runs };
      after = spec.runId;
      if (isPlaceholderRun(spec) || (graph !== undefined && spec.graph.name !== graph)) continue;
      if (caller !== undefined && spec.caller !== caller) continue;
      if (user !== undefined && spec.user !== user) continue;
      runs.push(await toView(record));
      if (runs.length === limit) return { runs, next: after };
    }
    if (records.length < limit) return { runs };
  }
  return after === undefined ? { runs } : { runs, next: after };
}

/** Reads only the tenant's range of IDs in each zone. With one zone, the cursor names it. */
async function listTenantRuns(
  saver: Pick<Saver, "listRuns" | "zones">,
  tenant: string,
  { after = "", ...query }: RunQuery,
): Promise<RunRecord[]> {
  const pages = [...(saver.zones ?? [[zoneOf(after), saver] as const])].map(async ([zone, store]) => {
    // "0" comes right after "/".
    const [start, before] = [zoned(zone, `${tenant}/`), zoned(zone, `${tenant}0`)];
    if (compareCodePoints(after, before) >= 0) return [];
    const page = await store.listRuns({ ...query, after: compareCodePoints(after, start) > 0 ? after : start, before });
    return page.filter(({ spec }) => spec.runId.startsWith(start));
  });
  const records = (await Promise.all(pages)).flat();
  return records.sort((a, b) => compareCodePoints(a.spec.runId, b.spec.runId)).slice(0, query.limit);
}
