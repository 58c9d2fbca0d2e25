/** Applies a workflow's `runId` option to a request of the runs API, and refuses the requests that would bypass a rule. */

import type { CoordinatorCore } from "../../cluster/coordinator/coordinator-core.ts";
import type { ScheduleView, SubmitRequest } from "../../run/api/runs-api.ts";
import { deriveDeclaredRunId, runIdBypassError, scheduledRunIdError } from "../../run/declared-run-id.ts";
import { zoneOf } from "../../run/ids.ts";
import { langgraphDetails } from "../../run/store/langgraph-thread-ids.ts";
import { checkNeedsNoCode } from "../../run/versions/check-needs-no-code.ts";
import { type CatalogEntry, defaultEntry, indexOfVersion } from "../../run/versions/graph-version-catalog.ts";

interface NamedGraph {
  readonly name: string;
  readonly version: string | undefined;
}

/** If this process lacks the workflow's code, the result keeps `hasGeneratedId`, and `checkBypassesNoRule` must follow. */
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

/** Throws `InvalidArgument` if this process lacks the workflow's code, and the submission would bypass one of its rules. */
export async function checkBypassesNoRule(
  coordinator: CoordinatorCore,
  graph: NamedGraph,
  threadId: string,
  request: Pick<SubmitRequest, "hasGeneratedId" | "priority">,
): Promise<void> {
  if (coordinator.loadedPlans.some(({ name }) => name === graph.name)) return;
  const entry = await findCatalogEntry(coordinator, graph, threadId);
  if (request.hasGeneratedId && entry?.hasRunId) throw runIdBypassError(graph.name);
  checkNeedsNoCode(entry, request);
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
  if (plan ? plan.runId : (await findCatalogEntry(coordinator, { name, version }, scheduleId))?.hasRunId)
    throw scheduledRunIdError("run.graph", name);
}

async function findCatalogEntry(
  coordinator: CoordinatorCore,
  { name, version }: NamedGraph,
  threadId: string,
): Promise<CatalogEntry | undefined> {
  // If the store is failing, admission reports that, with advice on how to retry.
  const catalog = await coordinator.catalog(name, threadId).catch(() => []);
  return (version === undefined ? undefined : catalog[indexOfVersion(catalog, version)]) ?? defaultEntry(catalog);
}
