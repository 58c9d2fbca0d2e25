/**
 * Redacts the runs API for callers outside a residency zone. They see only IDs that they supplied or the zone
 * generated, statuses, error codes, counters and times (P27 in docs/internals/protocol.md).
 *
 * Fields are allow-listed, so new ones are hidden by default.
 */
import { AgentmaticError, type ErrorCode, type ErrorValue, invalid } from "../../errors.ts";
import { dataApiOf, interceptDataCalls } from "../../run/api/intercept-data-api-calls.ts";
import { moveRun } from "../../run/api/move-run-to-version.ts";
import type { JoinFrame, NewRunOptions, RunResult, RunsApi, RunView, ScheduleView } from "../../run/api/runs-api.ts";
import { copyRetryId } from "../../run/errors/idempotent-retry-advice.ts";
import { normalizeScheduledRun } from "../../run/request/normalize-scheduled-run.ts";

/** The header in which an application declares its region. End-user requests do not have it. */
export const regionHeader = "agentmatic-region";
/** Stands for an unknown region. A proxy could drop an empty header, which would turn redaction off. */
export const unknownRegion = "unknown";
/** Appended to the region header if the application has direct store access, and so may see runs without a rule. */
export const storeAccessSuffix = ";store";

/** Identifiers that the caller supplied, and that can therefore be echoed back. */
interface CallerSuppliedIds {
  readonly runId?: string | undefined;
  readonly threadId?: string | undefined;
  readonly graph?: string | undefined;
  readonly version?: string | undefined;
}

export function redactedRuns(runs: RunsApi): RunsApi {
  return {
    submit: (request, signal) =>
      withRedactedErrors(async () => redactRun(await runs.submit(forbidWebhook(request), signal), request)),
    resume: (request, signal) =>
      withRedactedErrors(async () => redactRun(await runs.resume(forbidWebhook(request), signal), request)),
    get: (runId, signal) => withRedactedErrors(async () => redactRun(await runs.get(runId, signal), { runId })),
    cancel: (runId, signal) => withRedactedErrors(async () => redactRun(await runs.cancel(runId, signal), { runId })),
    move: (runId, options, signal) =>
      withRedactedErrors(async () => redactRun(await moveRun(runs, runId, options, signal), { runId })),
    retry: (runId, signal) => withRedactedErrors(async () => redactRun(await runs.retry(runId, signal), {})),
    wait: (runId, { onDisconnect } = {}, signal) =>
      withRedactedErrors(async () =>
        redactResult(await runs.wait(runId, disconnectOptions(onDisconnect), signal), runId),
      ),
    async *join(runId, { after, events, onDisconnect } = {}, signal) {
      const options = {
        ...disconnectOptions(onDisconnect),
        ...(after === undefined ? {} : { after }),
        ...(events ? { events } : {}),
      };
      try {
        for await (const frame of runs.join(runId, options, signal)) yield redactFrame(frame, runId);
      } catch (thrown) {
        throw redactError(thrown);
      }
    },
    updateState: (request, signal) =>
      withRedactedErrors(async () => {
        const { checkpointId } = await runs.updateState(forbidWebhook(request), signal);
        return { threadId: request.threadId, checkpointId };
      }),
    fork: (request, signal) =>
      withRedactedErrors(async () => {
        const { threadId, checkpointId } = await runs.fork(request, signal);
        return { threadId, checkpointId };
      }),
    workers: (signal) =>
      withRedactedErrors(async () => {
        const { coordinatorId, queueDepth } = await runs.workers(signal);
        return { coordinatorId, workers: [], problems: [], queueDepth };
      }),
    putSchedule: (request, signal) =>
      withRedactedErrors(async () => {
        const { nextMs } = await runs.putSchedule({ ...request, run: forbidWebhook(request.run) }, signal);
        return { ...request, run: normalizeScheduledRun(request.run), nextMs };
      }),
    deleteSchedule: (scheduleId, signal) => withRedactedErrors(() => runs.deleteSchedule(scheduleId, signal)),
    // These calls return only state, or IDs that other callers chose.
    ...interceptDataCalls(() => denyOutsideZone("Thread records, search and the long-term store are available")),
    signal: (request, signal) => withRedactedErrors(() => dataApiOf(runs).signal(request, signal)),
    list: () => denyOutsideZone("Runs can be listed"),
    threads: () => denyOutsideZone("Threads can be listed"),
    schedules: () => denyOutsideZone("Schedules can be listed"),
    getState: () => denyOutsideZone("Thread state can be read"),
    getHistory: () => denyOutsideZone("Thread history can be read"),
  };
}

/** Returns the fields of a run that may leave its allowed regions. */
export function redactRun(run: RunView, supplied: CallerSuppliedIds): RunView {
  const { runId, threadId, status, attempt, active, cancelRequested, createdAtMs, workerId, checkpointId, error } = run;
  return {
    runId,
    // A generated thread ID equals the run ID, so it reveals nothing.
    threadId: threadId === supplied.threadId || threadId === runId ? threadId : "",
    graph: { name: supplied.graph ?? "", version: supplied.version ?? "" },
    status,
    attempt,
    active,
    cancelRequested,
    createdAtMs,
    correlationId: "",
    ...(workerId === undefined ? {} : { workerId }),
    ...(checkpointId === undefined ? {} : { checkpointId }),
    ...(error ? { error: redactedErrorValue(error.code) } : {}),
    ...(run.nextRunId === undefined ? {} : { nextRunId: run.nextRunId }),
    history: [],
    ...(run.waiting
      ? { waiting: { reason: run.waiting.reason, message: "Details are only available inside the residency zone." } }
      : {}),
  };
}

/** Removes a schedule's input and run options, and keeps its timing and graph name. */
export function redactSchedule(schedule: ScheduleView): ScheduleView {
  return { ...schedule, run: { graph: schedule.run.graph } };
}

/** Keeps a frame's position in the stream and removes its content. */
export function redactFrame(frame: JoinFrame, runId: string): JoinFrame {
  if (frame.type === "end") return { type: "end", ...redactResult(frame, runId) };
  const { type, id, kind, attempt, seq, durable } = frame;
  const emptySource = { ns: "", node: "", taskId: "", correlationId: "" };
  return { type, id, kind, attempt, seq, ...emptySource, ...(durable === false ? { durable } : {}), data: null };
}

export function redactResult({ run }: RunResult, runId: string): RunResult {
  return { run: redactRun(run, { runId }), output: null, interrupts: [] };
}

/** Rejects webhooks, which could send the run's result out of the zone. */
function forbidWebhook<Options extends NewRunOptions>(options: Options): Options {
  if (options.webhook === undefined) return options;
  throw invalid(
    "webhook",
    "is only allowed for callers inside the residency zone, because it receives the run's result",
  );
}

function disconnectOptions(onDisconnect: "continue" | "cancel" | undefined): {
  readonly onDisconnect?: "continue" | "cancel";
} {
  return onDisconnect ? { onDisconnect } : {};
}

async function withRedactedErrors<T>(call: () => Promise<T>): Promise<T> {
  try {
    return await call();
  } catch (thrown) {
    // The error keeps the new run's or thread's ID, which the caller needs to retry without creating a duplicate.
    throw copyRetryId(redactError(thrown), thrown);
  }
}

function redactError(thrown: unknown): AgentmaticError {
  const { code, retryAfterMs } = AgentmaticError.from(thrown);
  return new AgentmaticError(
    code,
    redactedErrorValue(code).message,
    retryAfterMs === undefined ? {} : { retryAfterMs },
  );
}

function redactedErrorValue(code: ErrorCode): ErrorValue {
  return { code, message: `${code}: details are only available inside the residency zone` };
}

async function denyOutsideZone(what: string): Promise<never> {
  const text = `${what} only inside the residency zone. Send the request from there.`;
  throw new AgentmaticError("ResidencyViolation", text);
}
