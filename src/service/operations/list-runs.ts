/** Lists runs, applying the graph, caller and user filters that stores do not support. */
import type { Saver } from "../../checkpoint/saver.ts";
import type { ListRunsRequest, RunsPage, RunView } from "../../run/api/runs-api.ts";
import { withoutZone } from "../../run/ids.ts";
import { isPlaceholderRun } from "../../run/lifecycle/claim-only-runs.ts";
import { checkCount, checkOneOf } from "../../run/request/field-validators.ts";
import { type RunRecord, runStatuses } from "../../run/run-record.ts";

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
    const records = await saver.listRuns({
      ...(statuses && statuses.length > 0 ? { statuses } : {}),
      ...(threadId === undefined ? {} : { threadId }),
      ...(after === undefined ? {} : { after }),
      limit,
    });
    for (const record of records) {
      const { spec } = record;
      // A tenant's IDs are adjacent within a zone, so the remaining runs belong to others.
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
