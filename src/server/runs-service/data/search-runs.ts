/** Searches runs. What a residency rule withholds is omitted instead of redacted, because a match would reveal its metadata. */

import type { RunsPage } from "../../../run/api/run-response-types.ts";
import type { SearchRunsRequest } from "../../../run/api/thread-search-and-store-api.ts";
import { wakeRunId } from "../../../run/chain-links.ts";
import { isFirstChildRun } from "../../../run/child-ids.ts";
import { checkBoolean, checkContext } from "../../../run/request/field-validators.ts";
import { type RunRecord, type RunStatus, runStatuses } from "../../../run/run-record.ts";
import { executeSearch } from "../../../storage/search/execute-search.ts";
import { hasMovedStaffRequest } from "../../../storage/waits/held/moved-staff-requests.ts";
import { wakeInputOf } from "../../../storage/waits/wake-run-request.ts";
import { mayReadRun } from "./check-access.ts";
import type { DataOptions } from "./data-options.ts";
import { readIntactRun } from "./read-intact-run.ts";

export async function searchRuns(options: DataOptions, request: SearchRunsRequest): Promise<RunsPage> {
  const { excludeChildren = false, user } = request;
  checkContext({ user });
  checkBoolean("excludeChildren", excludeChildren);
  const { views, ...cursor } = await executeSearch(options.saver, request, {
    statuses: runStatuses,
    find: (index, query) => index.runs(query),
    load: async ({ id }, { statuses }) => {
      // Checking the ID saves reading every record of a large fan-out.
      if (excludeChildren && isFirstChildRun(id)) return undefined;
      const record = await readIntactRun(options, id, { omitInput: true });
      if (excludeChildren && record?.spec.parent) return undefined;
      if (user !== undefined && record?.spec.user !== user) return undefined;
      if (!record || !(await mayReadRun(options, request, record))) return undefined;
      return !statuses || (await hasStatus(options, record, statuses)) ? await options.viewRun(record) : undefined;
    },
  });
  return { runs: views, ...cursor };
}

/** A finished record cannot change, so a search by status leaves out a pause that was cancelled or has moved. */
async function hasStatus(options: DataOptions, run: RunRecord, statuses: readonly RunStatus[]): Promise<boolean> {
  const { status } = run.state;
  if (status !== "interrupted" || !statuses.includes(status)) return statuses.includes(status);
  const next = await readIntactRun(options, wakeRunId(run.spec.runId));
  if (next) return !wakeInputOf(next.spec)?.cancel;
  return !(await hasMovedStaffRequest(options.saver, run));
}
