/** Serves a local or remote `RunsApi` as `RunService`. */

import type { ConnectRouter, ServiceImpl } from "@connectrpc/connect";
import { AgentmaticError } from "../../../errors.ts";
import { type Clock, systemPorts, type Timers } from "../../../ports.ts";
import type { ChildOutcome } from "../../../run/api/child-runs-api.ts";
import { dataApiOf } from "../../../run/api/data-api-of.ts";
import { withMiddleware } from "../../../run/api/middleware.ts";
import { moveRun } from "../../../run/api/move-run-to-version.ts";
import { rejectIdentityKeys } from "../../../run/api/reject-identity-keys.ts";
import type { RetryFromOptions } from "../../../run/api/retry-api.ts";
import type {
  ContextOf,
  JoinFrame,
  JoinOptions,
  NewRunOptions,
  RunsApi,
  WaitReason,
} from "../../../run/api/runs-api.ts";
import { cursorsPerRecord } from "../../../run/api/timeline-and-graph-api.ts";
import { withHeartbeats } from "../../../util/stream-keepalive.ts";
import { kindsFromWire } from "../conversion/common-proto-messages.ts";
import { statusFromWire } from "../conversion/enums.ts";
import { jsonFromWire } from "../conversion/json.ts";
import { optionalNumber, optionalString } from "../conversion/optional-fields.ts";
import { newValueBudget } from "../conversion/state-in-responses.ts";
import {
  type Question,
  type RunOptions,
  RunService,
  type SubmitRequest,
  type WaitRequest,
} from "../gen/agentmatic/v1/service_pb.ts";
import { createErrorMapper, mapStreamErrors } from "../handler-errors.ts";
import { checkRequest } from "../limits/request-field-limits.ts";
import type { EventLoopYield } from "../streams/batch-frames.ts";
import { openStream } from "../streams/open-streams-early.ts";
import { childrenToWire } from "./child-runs-conversion.ts";
import { fleetToWire } from "./fleet-conversion.ts";
import { longTermStoreHandlers } from "./long-term-store/handlers.ts";
import { serveMultiplexedCalls } from "./multiplex-server.ts";
import { repairOptionsFromWire, repairPreviewToWire } from "./repair-conversion.ts";
import { retryOptionsFromWire } from "./retry-conversion.ts";
import {
  frameToWire,
  onDisconnectFromWire,
  resultToWire,
  runToWire,
  scopeFromWire,
  stateToWire,
} from "./run-conversion.ts";
import { logToWire } from "./run-log-conversion.ts";
import { tasksToWire } from "./run-tasks-conversion.ts";
import { listedScheduleToWire, scheduleFromWire, scheduleToWire } from "./schedule-conversion.ts";
import { statsToWire } from "./stats-conversion.ts";
import { deliveryFromWire, optionsFromWire, submissionFromWire } from "./submission-conversion.ts";
import { threadHandlers } from "./threads/handlers.ts";
import { searchFromWire } from "./threads/proto-conversion.ts";
import { asMessageInit, timelineToWire } from "./timeline-and-graph-conversion.ts";
import { type CallContext, type Caller, createUnaryWrapper, resolveCaller } from "./unary-handler.ts";

export interface RunRoutesOptions {
  readonly contextOf?: ContextOf;
  /** Receives unexpected errors, which clients see only as "internal error". */
  onError?(error: unknown): void;
  /** Responses that are ready before this resolves are batched into one message. */
  readonly turn?: EventLoopYield;
  /** Used to limit the age of a multiplexed stream, whose caller may have lost its permissions. */
  readonly clock?: Clock;
  readonly timers?: Timers;
}

/** The routes, for connect-node's adapter, a fetch handler or a router transport. */
export function runRoutes(api: RunsApi, options: RunRoutesOptions = {}): (router: ConnectRouter) => void {
  const runs = rejectIdentityKeys(api);
  const data = dataApiOf(runs);
  const { pauseSchedule, resumeSchedule, runSchedule, releasePermit, retryFrom, previewRetry } = withMiddleware(
    runs,
    {},
  );
  const { previewRepair, repair } = withMiddleware(runs, {});
  const { timers = systemPorts.timers } = options;
  const mapError = createErrorMapper(options.onError);
  const unary = createUnaryWrapper(mapError, options.contextOf);
  const submit = async (message: SubmitRequest, caller: Caller) => {
    const run = await runs.submit({ ...submissionFromWire(message), ...resolveRunOptions(caller, message.options) });
    return { run: runToWire(run) };
  };
  const wait = async (request: WaitRequest, { signal }: Caller) => {
    const { runId, onDisconnect, encoded, omitOutput } = request;
    const waitOptions = {
      encoded,
      onDisconnect: onDisconnectFromWire(onDisconnect),
      ...deliveryFromWire({ omitOutput }),
      ...scopeFromWire(request),
    };
    const result = await runs.wait(runId, waitOptions, signal);
    return { result: resultToWire(result) };
  };
  const answer = async (call: Question["call"], context: CallContext) => {
    // The trace headers belong to the call that opened the stream, not to this one.
    const caller = { ...(await resolveCaller(context, options.contextOf)), trace: {} };
    if (call.case === "submit" || call.case === "wait") checkRequest(RunService.method[call.case].input, call.value);
    if (call.case === "submit") return { case: "submit", value: await submit(call.value, caller) } as const;
    if (call.case === "wait") return { case: "wait", value: await wait(call.value, caller) } as const;
    throw new AgentmaticError(
      "Unsupported",
      "Unknown multiplexed call type. This server supports only Submit and Wait.",
    );
  };
  const service: ServiceImpl<typeof RunService> = {
    ...threadHandlers(data, unary),
    ...longTermStoreHandlers(data, unary),
    searchRuns: unary(async ({ excludeChildren, user, records, waitingFor, ...request }) => {
      const statuses = request.statuses.map((status, index) => statusFromWire(`statuses[${index}]`, status));
      const { endedSinceMs, endedUntilMs, errorGroup, holdsLine, waitsInLine } = request;
      const { runs, next = "" } = await data.searchRuns({
        ...searchFromWire(request),
        ...{ endedSinceMs, endedUntilMs, errorGroup, holdsLine, waitsInLine },
        statuses,
        ...(excludeChildren && { excludeChildren }),
        ...(user !== undefined && { user }),
        ...(waitingFor.length > 0 && { waitingFor: waitingFor as WaitReason[] }),
        ...(records && { records: "one" }),
      });
      return { runs: runs.map(runToWire), next };
    }),
    getStats: unary(async ({ graph, tenant, sinceMs, untilMs, intervals }) =>
      statsToWire(await data.getStats({ graph, tenant, sinceMs, untilMs, intervals })),
    ),
    getTimeline: unary(async ({ runId, after, afterSegment }) =>
      timelineToWire(await data.getTimeline({ runId, after: afterSegment * cursorsPerRecord + after })),
    ),
    getModelCall: unary(async ({ runId, callId }) => ({
      callJson: JSON.stringify(await data.getModelCall({ runId, callId })),
    })),
    listTasks: unary(async ({ runId, after, limit, waits, latest, search }) =>
      tasksToWire(await data.listTasks({ runId, after, limit, waits, latest, search })),
    ),
    getLog: unary(async ({ runId, after, follow }, { signal }) =>
      logToWire(await data.getLog({ runId, after, follow }, signal)),
    ),
    listChildren: unary(async ({ runId, statuses, after, limit }) =>
      childrenToWire(await data.listChildren({ runId, statuses: statuses as ChildOutcome[], after, limit })),
    ),
    listGraphs: unary(async () => ({ graphs: (await data.listGraphs({})).map(asMessageInit) })),
    getPermissions: unary(() => data.getPermissions({})),

    submit: unary(submit),
    wait: unary(wait),
    converse: (requests, { requestHeader, signal }) =>
      mapStreamErrors(
        () =>
          serveMultiplexedCalls(requests, signal, {
            answer: (call, callSignal) => answer(call, { requestHeader, signal: callSignal }),
            mapError,
            turn: options.turn,
            clock: options.clock,
            timers,
          }),
        mapError,
      ),
    join: (request, context) =>
      mapStreamErrors(async function* () {
        checkRequest(context.method.input, request);
        const { runId, after, events, onDisconnect, encoded } = request;
        const { signal } = await resolveCaller(context, options.contextOf);
        const joinOptions = {
          ...optionalString("after", after),
          ...(events.length > 0 ? { events: kindsFromWire("events", events) } : {}),
          onDisconnect: onDisconnectFromWire(onDisconnect),
          encoded,
          ...deliveryFromWire(request),
          ...scopeFromWire(request),
        };
        const frames = request.resultOnly
          ? resultFrame(runs, runId, joinOptions, signal)
          : runs.join(runId, joinOptions, signal);
        openStream(context);
        for await (const frame of withHeartbeats(frames, undefined, timers)) yield frame ? frameToWire(frame) : {};
      }, mapError),
    get: unary(async (request) => ({ run: runToWire(await runs.get(request.runId, scopeFromWire(request))) })),
    list: unary(async ({ statuses, threadId, graph, caller, user, after, limit }) => {
      const page = await runs.list({
        statuses: statuses.map((status, index) => statusFromWire(`statuses[${index}]`, status)),
        ...optionalString("threadId", threadId),
        ...optionalString("graph", graph),
        ...optionalString("caller", caller),
        ...optionalString("user", user),
        ...optionalString("after", after),
        ...optionalNumber("limit", limit),
      });
      return { runs: page.runs.map(runToWire), next: page.next ?? "" };
    }),
    cancel: unary(async ({ runId }) => ({ run: runToWire(await runs.cancel(runId)) })),
    releasePermit: unary(async ({ runId }) => ({ run: runToWire(await releasePermit(runId)) })),
    move: unary(async ({ runId, version }) => ({
      run: runToWire(await moveRun(runs, runId, optionalString("version", version))),
    })),
    retry: unary(async ({ runId, afterCleanup }) => {
      const run = await runs.retry(runId, afterCleanup ? { afterCleanup } : undefined);
      return { run: runToWire(run), notice: run.notice };
    }),
    retryFrom: unary(async (request) => ({
      run: runToWire(await retryFrom(request.runId, retryOptionsFromWire(request) as RetryFromOptions)),
    })),
    previewRetry: unary(async (request) => {
      const preview = await previewRetry(request.runId, retryOptionsFromWire(request));
      return { ...preview, discarded: [...preview.discarded] };
    }),
    previewRepair: unary(async (request) =>
      repairPreviewToWire(await previewRepair(request.runId, repairOptionsFromWire(request))),
    ),
    repair: unary(async (request) => ({
      run: runToWire(await repair(request.runId, { ...repairOptionsFromWire(request), confirm: request.confirm })),
    })),
    resume: unary(async ({ threadId, answer, encoded, graph, options: runOptions }, caller) => {
      const run = await runs.resume({
        threadId,
        ...(encoded.length > 0 ? { encoded } : answer && { answer: jsonFromWire("answer", answer) }),
        ...optionalString("graph", graph),
        ...resolveRunOptions(caller, runOptions),
      });
      return { run: runToWire(run) };
    }),
    getState: unary(async ({ threadId, checkpointId, ns }) => ({
      state: stateToWire(await runs.getState({ threadId, ...optionalString("checkpointId", checkpointId), ns })),
    })),
    getHistory: unary(async ({ threadId, before, limit, ns, omitValues }) => {
      const states = await runs.getHistory({
        threadId,
        ...optionalString("before", before),
        ...optionalNumber("limit", limit),
        ns,
      });
      const budget = newValueBudget();
      return { states: states.map((state) => stateToWire(omitValues ? { ...state, values: null } : state, budget)) };
    }),
    updateState: unary(async ({ threadId, values, asNode, checkpointId, graph, options: runOptions }, caller) => {
      const { checkpointId: newCheckpointId } = await runs.updateState({
        threadId,
        values: values ? jsonFromWire("values", values) : null,
        ...optionalString("asNode", asNode),
        ...optionalString("checkpointId", checkpointId),
        ...optionalString("graph", graph),
        ...resolveRunOptions(caller, runOptions),
      });
      return { checkpointId: newCheckpointId };
    }),
    fork: unary(async ({ threadId, checkpointId, newThreadId, keepProgress }) => {
      return await runs.fork({
        threadId,
        ...optionalString("checkpointId", checkpointId),
        ...optionalString("newThreadId", newThreadId),
        ...(keepProgress && { keepProgress }),
      });
    }),
    threads: unary(async ({ after, limit }) => ({
      threadIds: [...(await runs.threads({ ...optionalString("after", after), ...optionalNumber("limit", limit) }))],
    })),
    putSchedule: unary(async ({ schedule }, { trace: _own, known }) => {
      const { run, nextMs: _given, ...request } = scheduleFromWire("schedule", schedule);
      const withContext = { ...request, run: { ...run, context: { ...run.context, ...known } } };
      return { schedule: scheduleToWire(await runs.putSchedule(withContext)) };
    }),
    deleteSchedule: unary(async ({ scheduleId }) => {
      await runs.deleteSchedule(scheduleId);
      return {};
    }),
    pauseSchedule: unary(async ({ scheduleId }) => {
      await pauseSchedule(scheduleId);
      return {};
    }),
    resumeSchedule: unary(async ({ scheduleId }) => {
      await resumeSchedule(scheduleId);
      return {};
    }),
    runSchedule: unary(async ({ scheduleId, idempotencyKey }) => ({
      run: runToWire(await runSchedule(scheduleId, idempotencyKey === undefined ? undefined : { idempotencyKey })),
    })),
    listSchedules: unary(async () => ({ schedules: (await runs.schedules()).map(listedScheduleToWire) })),
    workers: unary(async () => fleetToWire(await runs.workers())),
  };
  return (router) => {
    router.service(RunService, service);
  };
}

async function* resultFrame(
  runs: RunsApi,
  runId: string,
  { events: _events, after: _after, ...waitOptions }: JoinOptions,
  signal: AbortSignal,
): AsyncGenerator<JoinFrame, void> {
  yield { type: "end", ...(await runs.wait(runId, waitOptions, signal)) };
}

function resolveRunOptions({ trace, known }: Caller, message: RunOptions | undefined): NewRunOptions {
  const options = optionsFromWire(message);
  return { ...options, context: { ...trace, ...options.context, ...known } };
}
