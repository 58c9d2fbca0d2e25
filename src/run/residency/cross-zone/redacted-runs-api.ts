/**
 * Redacts the runs API for callers outside a residency zone. They see only IDs that they supplied or the zone
 * generated, statuses, error codes, counters and times (P27 in docs/internals/protocol.md).
 *
 * Fields are allow-listed, so new ones are hidden by default.
 */
import { AgentmaticError, type ErrorCode, type ErrorValue, invalid } from "../../../errors.ts";
import { type ResultMappers, runOptionsOf, withMiddleware } from "../../api/middleware.ts";
import { normalizeScheduledRun } from "../../api/normalize-scheduled-run.ts";
import type { JoinFrame, RunResult, RunsApi, RunView, ScheduleView } from "../../api/runs-api.ts";
import { copyRetryId } from "../../errors/idempotent-retry-advice.ts";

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

/** The results that may leave a zone. The others hold only state, or IDs that other callers chose. */
const redactedResults: Partial<ResultMappers> = {
  run: redactRun,
  result: (result, { runId }) => redactResult(result, runId!),
  frame: (frame, { runId }) => redactFrame(frame, runId!),
  checkpoint: ({ threadId, checkpointId }) => ({ threadId, checkpointId }),
  fleet: ({ coordinatorId, queueDepth }) => ({ coordinatorId, workers: [], problems: [], queueDepth }),
  schedule: ({ nextMs }, request) => ({
    ...request,
    scheduleId: request.scheduleId!,
    run: normalizeScheduledRun(request.run!),
    nextMs,
  }),
  receipt: ({ duplicate }) => ({ duplicate }),
  nothing: "keep",
};

/** The options of `wait` and `join` that do not concern content. */
const followOptions: ReadonlySet<string> = new Set([
  "runId",
  "after",
  "events",
  "onDisconnect",
  "awaited",
  "until",
  "confinedTo",
]);

export function redactedRuns(runs: RunsApi): RunsApi {
  return withMiddleware(runs, {
    request(call) {
      const { residency, returns } = call.operation;
      if (residency === "service" || !redactedResults[returns]) {
        const text = `${call.name}() is available only inside the residency zone. Send the request from there.`;
        throw new AgentmaticError("ResidencyViolation", text);
      }
      if (runOptionsOf(call)?.webhook !== undefined)
        throw invalid(
          "webhook",
          "is only allowed for callers inside the residency zone, because it receives the run's result",
        );
      if (returns !== "result" && returns !== "frame") return call.request;
      return Object.fromEntries(Object.entries(call.request).filter(([option]) => followOptions.has(option)));
    },
    results: redactedResults,
    // The error keeps the new run's or thread's ID, which the caller needs to retry without creating a duplicate.
    error: (thrown) => copyRetryId(redactError(thrown), thrown),
  });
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
    ...(run.rejection ? { rejection: redactedErrorValue(run.rejection.code) } : {}),
    ...(run.after === undefined ? {} : { after: run.after }),
    ...(run.superseded === undefined ? {} : { superseded: run.superseded }),
    ...(run.repairResult === undefined ? {} : { repairResult: run.repairResult }),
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

function redactError(thrown: unknown): AgentmaticError {
  const { code, retryAfterMs } = AgentmaticError.from(thrown);
  return new AgentmaticError(
    code,
    redactedErrorValue(code).message,
    retryAfterMs === undefined ? {} : { retryAfterMs },
  );
}

export function redactedErrorValue(code: ErrorCode): ErrorValue {
  return { code, message: `${code}: details are only available inside the residency zone` };
}
