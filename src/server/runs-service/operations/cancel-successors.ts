import type { CoordinatorCore } from "../../../cluster/coordinator/coordinator-core.ts";
import type { SuccessorFilter } from "../../../run/api/repair/successor-filter.ts";
import type { RepairResult } from "../../../run/api/repair-api.ts";
import { isSelected, toCancellationTerms } from "../../../run/cancellation-terms.ts";
import { tenantOf } from "../../../run/owner.ts";
import { BackgroundReader } from "../../../run/residency/background-reader.ts";
import { isEnding, type RunRecord, runStatuses } from "../../../run/run-record.ts";
import { SuccessorCanceller } from "../../../storage/cancellation/successor-canceller.ts";
import { parseRequest } from "../../../storage/search/execute-search.ts";

/** Cancels the descendants of an ended or cancelled run that match the filter. It does nothing if the run has been retried. */
export async function cancelSuccessors(
  coordinator: CoordinatorCore,
  run: RunRecord,
  filter: SuccessorFilter,
): Promise<RepairResult> {
  const { saver, ports, enforcer } = coordinator;
  const { sameWorkflow, graph = sameWorkflow ? run.spec.graph.name : undefined, user, line, excludeChildren } = filter;
  // The caller may have access to only this run's tenant.
  const tenant = tenantOf(run.spec) ?? filter.tenant;
  const selection = toCancellationTerms({ graph, user, tenant, line, ...(excludeChildren && { isChild: false }) });
  const readings = parseRequest(filter, runStatuses).termSets.map((metadata) => [...selection, ...metadata]);
  const terms = readings.find((reading) => isSelected(run, reading));
  if (!terms || !(isEnding(run.state.status) || run.state.cancelRequested)) return "outdated";
  const reader = new BackgroundReader(saver, enforcer);
  const canceller = new SuccessorCanceller(
    {
      saver,
      ports,
      isInRegion: (threadId) => reader.mayReadThread(threadId),
      async cancel({ spec: { runId } }) {
        if (runId !== run.spec.runId) await coordinator.cancel(runId);
      },
    },
    terms,
  );
  await canceller.cancel([run]);
  return canceller.cancelled.some((runId) => runId !== run.spec.runId) ? "applied" : "repeated";
}
