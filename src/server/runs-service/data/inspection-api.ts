/** Serves the deployed graphs, and a run's timeline, model calls and children. */

import { invalid } from "../../../errors.ts";
import type { ChildrenPage, ListChildrenRequest } from "../../../run/api/child-runs-api.ts";
import type { ModelCall, ModelCallRequest } from "../../../run/api/model-call.ts";
import type { InspectionApi, Timeline, TimelineRequest } from "../../../run/api/timeline-and-graph-api.ts";
import { checkId } from "../../../run/ids.ts";
import { readModelCall } from "../../../storage/model-calls/read-model-call.ts";
import { listChildViews } from "../operations/list-child-views.ts";
import { listGraphs } from "../operations/list-graphs.ts";
import { readTimeline } from "../operations/read-timeline.ts";
import { mayReadRun, requireReadableRun } from "./check-access.ts";
import type { DataOptions } from "./data-options.ts";

export function createInspectionApi(options: DataOptions): Required<InspectionApi> {
  return {
    getTimeline: (request) => getTimeline(options, request),
    getModelCall: (request) => getModelCall(options, request),
    listChildren: (request) => listChildren(options, request),
    listGraphs: () => listGraphs(options.saver),
  };
}

async function getTimeline(options: DataOptions, request: TimelineRequest): Promise<Timeline> {
  const { after = 0 } = request;
  if (!Number.isSafeInteger(after) || after < 0)
    throw invalid("after", `must be the cursor from an earlier timeline response, got ${after}`);
  return await readTimeline(options.saver, await requireReadableRun(options, request), after);
}

async function getModelCall(options: DataOptions, request: ModelCallRequest): Promise<ModelCall> {
  checkId("callId", request.callId);
  return await readModelCall(options.saver, (await requireReadableRun(options, request)).spec, request.callId);
}

async function listChildren(options: DataOptions, request: ListChildrenRequest): Promise<ChildrenPage> {
  const { spec } = await requireReadableRun(options, request);
  return await listChildViews({ ...options, mayRead: (child) => mayReadRun(options, request, child) }, spec, request);
}
