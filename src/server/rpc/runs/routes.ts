/** Serves a local or remote `RunsApi` as `RunService`. */

import type { ConnectRouter, ServiceImpl } from "@connectrpc/connect";
import { AgentmaticError } from "../../../errors.ts";
import { type Clock, systemPorts, type Timers } from "../../../ports.ts";
import type { ChildOutcome } from "../../../run/api/child-runs-api.ts";
import { rejectIdentityKeys } from "../../../run/api/reject-identity-keys.ts";
import { moveRun } from "../../../run/api/repair/move-run-to-version.ts";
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
  stateToWire,
  untilFromWire,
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
  const allRuns = rejectIdentityKeys(api);
  const { timers = systemPorts.timers } = options;
  const mapError = createErrorMapper(options.onError);
  const unary = createUnaryWrapper(mapError, allRuns, options.contextOf);
  const submit = async (message: SubmitRequest, caller: Caller) => {
    const run = await caller.runs.submit({
      ...submissionFromWire(message),
      ...resolveRunOptions(caller, message.options),
    });
    return { run: runToWire(run) };
  };
  const wait = async (request: WaitRequest, { signal, runs }: Caller) => {
    const { runId, onDisconnect, encoded, omitOutput } = request;
    const waitOptions = {
      encoded,
      onDisconnect: onDisconnectFromWire(onDisconnect),
      ...deliveryFromWire({ omitOutput }),
      ...untilFromWire(request),
    };
    const result = await runs.wait(runId, waitOptions, signal);
    return { result: resultToWire(result) };
  };
  const answer = async (call: Question["call"], context: CallContext) => {
    // The trace headers belong to the call that opened the stream, not to this one.
    const caller = { ...(await resolveCaller(context, allRuns, options.contextOf)), trace: {} };
    if (call.case === "submit" || call.case === "wait") checkRequest(RunService.method[call.case].input, call.value);
    if (call.case === "submit") return { case: "submit", value: await submit(call.value, caller) } as const;
    if (call.case === "wait") return { case: "wait", value: await wait(call.value, caller) } as const;
    throw new AgentmaticError(
      "Unsupported",
      "Unknown multiplexed call type. This server supports only Submit and Wait.",
    );
  };
  const service: ServiceImpl<typeof RunService> = {
    ...threadHandlers(unary),
    ...longTermStoreHandlers(unary),
    searchRuns: unary(async ({ excludeChildren, user, waitingFor, ...request }, { runs }) => {
      const statuses = request.statuses.map((status, index) => statusFromWire(`statuses[${index}]`, status));
      const { endedSinceMs, endedUntilMs, errorGroup, holdsLine, waitsInLine } = request;
      const page = await runs.searchRuns({
        ...searchFromWire(request),
        ...{ endedSinceMs, endedUntilMs, errorGroup, holdsLine, waitsInLine },
        statuses,
        ...(excludeChildren && { excludeChildren }),
        ...(user !== undefined && { user }),
        ...(waitingFor.length > 0 && { waitingFor: waitingFor as WaitReason[] }),
      });
      return { runs: page.runs.map(runToWire), next: page.next ?? "", searchedAtMs: page.searchedAtMs };
    }),
    getStats: unary(async ({ graph, tenant, sinceMs, untilMs, intervals }, { runs }) =>
      statsToWire(await runs.getStats({ graph, tenant, sinceMs, untilMs, intervals })),
    ),
    getTimeline: unary(async ({ runId, after, afterSegment }, { runs }) =>
      timelineToWire(await runs.getTimeline({ runId, after: afterSegment * cursorsPerRecord + after })),
    ),
    getModelCall: unary(async ({ runId, callId }, { runs }) => ({
      callJson: JSON.stringify(await runs.getModelCall({ runId, callId })),
    })),
    listTasks: unary(async ({ runId, after, limit, waits, latest, search, omitInternal }, { runs }) =>
      tasksToWire(await runs.listTasks({ runId, after, limit, waits, latest, search, omitInternal })),
    ),
    getLog: unary(async ({ runId, after, follow }, { signal, runs }) =>
      logToWire(await runs.getLog({ runId, after, follow }, signal)),
    ),
    listChildren: unary(async ({ runId, submitted, cancelled, statuses, after, limit }, { runs }) =>
      childrenToWire(
        await runs.listChildren({ runId, submitted, cancelled, statuses: statuses as ChildOutcome[], after, limit }),
      ),
    ),
    listGraphs: unary(async (_request, { runs }) => ({ graphs: (await runs.listGraphs({})).map(asMessageInit) })),
    getPermissions: unary((_request, { runs }) => runs.getPermissions({})),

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
        const { signal, runs } = await resolveCaller(context, allRuns, options.contextOf);
        const joinOptions = {
          ...optionalString("after", after),
          ...(events.length > 0 ? { events: kindsFromWire("events", events) } : {}),
          onDisconnect: onDisconnectFromWire(onDisconnect),
          encoded,
          ...deliveryFromWire(request),
          ...untilFromWire(request),
        };
        const frames = request.resultOnly
          ? resultFrame(runs, runId, joinOptions, signal)
          : runs.join(runId, joinOptions, signal);
        openStream(context);
        for await (const frame of withHeartbeats(frames, undefined, timers)) yield frame ? frameToWire(frame) : {};
      }, mapError),
    get: unary(async (request, { runs }) => ({
      run: runToWire(await runs.get(request.runId)),
    })),
    list: unary(async ({ statuses, threadId, graph, caller, user, tenant, after, limit }, { runs }) => {
      const page = await runs.list({
        statuses: statuses.map((status, index) => statusFromWire(`statuses[${index}]`, status)),
        ...optionalString("threadId", threadId),
        ...optionalString("graph", graph),
        ...optionalString("caller", caller),
        ...optionalString("user", user),
        tenant,
        ...optionalString("after", after),
        ...optionalNumber("limit", limit),
      });
      return { runs: page.runs.map(runToWire), next: page.next ?? "" };
    }),
    cancel: unary(async ({ runId }, { runs }) => ({ run: runToWire(await runs.cancel(runId)) })),
    releasePermit: unary(async ({ runId }, { runs }) => ({ run: runToWire(await runs.releasePermit(runId)) })),
    move: unary(async ({ runId, version }, { runs }) => ({
      run: runToWire(await moveRun(runs, runId, optionalString("version", version))),
    })),
    retry: unary(async ({ runId, afterCleanup }, { runs }) => {
      const run = await runs.retry(runId, afterCleanup ? { afterCleanup } : undefined);
      return { run: runToWire(run), notice: run.notice };
    }),
    retryFrom: unary(async (request, { runs }) => ({
      run: runToWire(await runs.retryFrom(request.runId, retryOptionsFromWire(request) as RetryFromOptions)),
    })),
    previewRetry: unary(async (request, { runs }) => {
      const preview = await runs.previewRetry(request.runId, retryOptionsFromWire(request));
      return { ...preview, discarded: [...preview.discarded], unknownOutcomes: [...(preview.unknownOutcomes ?? [])] };
    }),
    previewRepair: unary(async (request, { runs }) =>
      repairPreviewToWire(await runs.previewRepair(request.runId, repairOptionsFromWire(request))),
    ),
    repair: unary(async (request, { runs }) => {
      const run = await runs.repair(request.runId, {
        ...repairOptionsFromWire(request),
        confirm: request.confirm,
        successors: request.successors,
      });
      return { run: runToWire(run), result: run.repairResult ?? "" };
    }),
    resume: unary(async ({ threadId, answer, encoded, graph, options: runOptions }, caller) => {
      const run = await caller.runs.resume({
        threadId,
        ...(encoded.length > 0 ? { encoded } : answer && { answer: jsonFromWire("answer", answer) }),
        ...optionalString("graph", graph),
        ...resolveRunOptions(caller, runOptions),
      });
      return { run: runToWire(run) };
    }),
    getState: unary(async ({ threadId, checkpointId, ns }, { runs }) => ({
      state: stateToWire(await runs.getState({ threadId, ...optionalString("checkpointId", checkpointId), ns })),
    })),
    getHistory: unary(async ({ threadId, before, limit, ns, omitValues }, { runs }) => {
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
      const { checkpointId: newCheckpointId } = await caller.runs.updateState({
        threadId,
        values: values ? jsonFromWire("values", values) : null,
        ...optionalString("asNode", asNode),
        ...optionalString("checkpointId", checkpointId),
        ...optionalString("graph", graph),
        ...resolveRunOptions(caller, runOptions),
      });
      return { checkpointId: newCheckpointId };
    }),
    fork: unary(async ({ threadId, checkpointId, newThreadId, keepProgress }, { runs }) => {
      return await runs.fork({
        threadId,
        ...optionalString("checkpointId", checkpointId),
        ...optionalString("newThreadId", newThreadId),
        ...(keepProgress && { keepProgress }),
      });
    }),
    threads: unary(async ({ tenant, after, limit }, { runs }) => ({
      threadIds: [
        ...(await runs.threads({ tenant, ...optionalString("after", after), ...optionalNumber("limit", limit) })),
      ],
    })),
    putSchedule: unary(async ({ schedule }, { trace: _own, known, runs }) => {
      const { run, nextMs: _given, ...request } = scheduleFromWire("schedule", schedule);
      const withContext = { ...request, run: { ...run, context: { ...run.context, ...known } } };
      return { schedule: scheduleToWire(await runs.putSchedule(withContext)) };
    }),
    deleteSchedule: unary(async ({ scheduleId }, { runs }) => {
      await runs.deleteSchedule(scheduleId);
      return {};
    }),
    pauseSchedule: unary(async ({ scheduleId }, { runs }) => {
      await runs.pauseSchedule(scheduleId);
      return {};
    }),
    resumeSchedule: unary(async ({ scheduleId }, { runs }) => {
      await runs.resumeSchedule(scheduleId);
      return {};
    }),
    runSchedule: unary(async ({ scheduleId, idempotencyKey }, { runs }) => ({
      run: runToWire(await runs.runSchedule(scheduleId, idempotencyKey === undefined ? undefined : { idempotencyKey })),
    })),
    listSchedules: unary(async (_request, { runs }) => ({
      schedules: (await runs.schedules()).map(listedScheduleToWire),
    })),
    workers: unary(async (_request, { runs }) => fleetToWire(await runs.workers())),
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
