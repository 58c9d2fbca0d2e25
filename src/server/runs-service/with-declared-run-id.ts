/** Applies a workflow's `runId` option to a request of the runs API. */

import type { CoordinatorCore } from "../../cluster/coordinator/coordinator-core.ts";
import type { SubmitRequest } from "../../run/api/runs-api.ts";
import { deriveDeclaredRunId, runIdBypassError } from "../../run/declared-run-id.ts";
import { zoneOf } from "../../run/ids.ts";
import { defaultEntry, indexOfVersion } from "../../run/versions/graph-version-catalog.ts";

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
  { name, version }: { readonly name: string; readonly version: string },
  threadId: string,
): Promise<void> {
  // If the store is failing, admission reports that, with advice on how to retry.
  const catalog = await coordinator.catalog(name, threadId).catch(() => []);
  if ((catalog[indexOfVersion(catalog, version)] ?? defaultEntry(catalog))?.hasRunId) throw runIdBypassError(name);
}
