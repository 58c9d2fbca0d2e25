/** Serves the deployed graphs, and a run's timeline, tasks, log, model calls and children. */

import { AgentmaticError, invalid } from "../../../errors.ts";
import { sleep } from "../../../ports.ts";
import type { ChildrenPage, ListChildrenRequest } from "../../../run/api/child-runs-api.ts";
import type { ModelCall, ModelCallRequest } from "../../../run/api/model-call.ts";
import type { GetLogRequest, RunLog } from "../../../run/api/run-log-api.ts";
import type { ListTasksRequest, TasksPage } from "../../../run/api/run-tasks-api.ts";
import type { InspectionApi, Timeline, TimelineRequest } from "../../../run/api/timeline-and-graph-api.ts";
import { checkId } from "../../../run/ids.ts";
import { checkBoolean, checkCount } from "../../../run/request/field-validators.ts";
import { noteOf } from "../../../run/run-record.ts";
import { readModelCall } from "../../../storage/model-calls/read-model-call.ts";
import { listChildViews } from "../operations/list-child-views.ts";
import { listGraphs } from "../operations/list-graphs.ts";
import { readRunLog } from "../operations/read-run-log.ts";
import { readTimeline } from "../operations/read-timeline.ts";
import { readTasks } from "../operations/tasks/read-tasks.ts";
import { mayReadRun, requireReadableRun } from "./check-access.ts";
import type { DataOptions } from "./data-options.ts";
import { getStats } from "./stats/get-stats.ts";

/** Below the idle timeouts of common proxies. */
const maxFollowMs = 20_000;
const followIntervalMs = 1_000;

export function createInspectionApi(options: DataOptions): Required<InspectionApi> {
  return {
    getTimeline: (request) => getTimeline(options, request),
    getModelCall: (request) => getModelCall(options, request),
    listTasks: (request) => listTasks(options, request),
    getLog: (request, signal) => getLog(options, request, signal),
    listChildren: (request) => listChildren(options, request),
    getStats: (request) => getStats(options, request),
    listGraphs: () => listGraphs(options.saver),
    // The middleware of each restriction narrows this.
    getPermissions: () => Promise.resolve({ isReadOnly: false }),
  };
}

async function getTimeline(options: DataOptions, request: TimelineRequest): Promise<Timeline> {
  const { after = 0 } = request;
  if (!Number.isSafeInteger(after) || after < 0)
    throw invalid("after", `must be the cursor from an earlier timeline response, got ${after}`);
  return await readTimeline(
    options.saver,
    await requireReadableRun(options, request),
    after,
    options.ports.clock.wallMs(),
  );
}

async function listTasks(options: DataOptions, request: ListTasksRequest): Promise<TasksPage> {
  const run = await requireReadableRun(options, request);
  return await readTasks(options.saver, { run, nowMs: options.ports.clock.wallMs() }, request);
}

async function getLog(options: DataOptions, request: GetLogRequest, signal?: AbortSignal): Promise<RunLog> {
  const { after = 0, follow = false } = request;
  checkCount("after", after, 0, Number.MAX_SAFE_INTEGER);
  checkBoolean("follow", follow);
  const { clock, timers } = options.ports;
  const untilMs = clock.monotonicMs() + (follow ? maxFollowMs : 0);
  for (;;) {
    const log = await readRunLog(options.saver, await requireReadableRun(options, request), after);
    if (log.cursor !== after || log.hasEnded || clock.monotonicMs() >= untilMs) return log;
    // A server that shuts down answers at once, and the client asks another.
    await sleep(timers, followIntervalMs, signal).catch(() => {});
    if (signal?.aborted) return log;
  }
}

async function getModelCall(options: DataOptions, request: ModelCallRequest): Promise<ModelCall> {
  checkId("callId", request.callId);
  const run = await requireReadableRun(options, request);
  // A release before 0.9 stored a call under the record that made it.
  for (const { runId } of noteOf(run.state).formerRecords?.toReversed() ?? []) {
    try {
      return await readModelCall(options.saver, { threadId: run.spec.threadId, runId }, request.callId);
    } catch (thrown) {
      if (!AgentmaticError.is(thrown, "NotFound")) throw thrown;
    }
  }
  return await readModelCall(options.saver, run.spec, request.callId);
}

async function listChildren(options: DataOptions, request: ListChildrenRequest): Promise<ChildrenPage> {
  const { spec } = await requireReadableRun(options, request);
  return await listChildViews({ ...options, mayRead: (child) => mayReadRun(options, request, child) }, spec, request);
}
