/** Applies a workflow's `runId` option to a request of the runs API. */

import type { CoordinatorCore } from "../../cluster/coordinator/coordinator-core.ts";
import type { ScheduleView, SubmitRequest } from "../../run/api/runs-api.ts";
import { deriveDeclaredRunId, runIdBypassError, scheduledRunIdError } from "../../run/declared-run-id.ts";
import { zoneOf } from "../../run/ids.ts";
import { langgraphDetails } from "../../run/store/langgraph-thread-ids.ts";
import { defaultEntry, indexOfVersion } from "../../run/versions/graph-version-catalog.ts";

interface NamedGraph {
  readonly name: string;
  readonly version: string | undefined;
}

/** If this process lacks the workflow's code, the result keeps `hasGeneratedId`, and `checkNeedsNoRunId` must follow. */
export async function withDeclaredRunId(
  { loadedPlans, scope }: CoordinatorCore,
  given: SubmitRequest,
): Promise<SubmitRequest> {
  const { hasGeneratedId = given.runId === undefined, ...request } = given;
  if (!hasGeneratedId || request.encoded) return request;
  const plan = loadedPlans.find(({ name }) => name === request.graph);
  if (!plan) return { ...request, hasGeneratedId };
  const { input = {}, context: owner = {}, threadId } = request;
  const zone = typeof threadId === "string" ? zoneOf(threadId) : "";
  const runId = await deriveDeclaredRunId(plan, input, { owner, zone, preview: scope.preview });
  return runId ? { ...request, runId } : request;
}

/** Throws `InvalidArgument` if the catalog shows a `runId` option, which a generated ID would bypass. */
export async function checkNeedsNoRunId(
  coordinator: CoordinatorCore,
  graph: NamedGraph,
  threadId: string,
): Promise<void> {
  if (await hasRunIdInCatalog(coordinator, graph, threadId)) throw runIdBypassError(graph.name);
}

/** Throws `InvalidArgument` if the schedule's workflow has a `runId` option, which its ticks would bypass. */
export async function checkMayBeScheduled(
  coordinator: CoordinatorCore,
  { scheduleId, cron, run }: ScheduleView,
): Promise<void> {
  // A delayed resume starts no run, and the LangGraph API gives a delayed run an ID of its own.
  if (cron === undefined && (run.encoded || run.metadata?.[langgraphDetails])) return;
  const { graph: name, version } = run;
  const plan = coordinator.loadedPlans.find((each) => each.name === name);
  if (plan ? plan.runId : await hasRunIdInCatalog(coordinator, { name, version }, scheduleId))
    throw scheduledRunIdError("run.graph", name);
}

async function hasRunIdInCatalog(
  coordinator: CoordinatorCore,
  { name, version }: NamedGraph,
  threadId: string,
): Promise<boolean> {
  // If the store is failing, admission reports that, with advice on how to retry.
  const catalog = await coordinator.catalog(name, threadId).catch(() => []);
  const entry = version === undefined ? undefined : catalog[indexOfVersion(catalog, version)];
  return (entry ?? defaultEntry(catalog))?.hasRunId === true;
}
