/** Enforces the permission that each operation declares: on the route before the body is read, and again on the call. */

import { AgentmaticError, errorValue } from "../../errors.ts";
import { type Call, type Middleware, runOptionsOf, withMiddleware } from "../api/middleware.ts";
import { findRoute, type Operation, operations } from "../api/operations.ts";
import type { RunsApi, RunView } from "../api/runs-api.ts";
import { isAnswerRejection } from "../classify-run-end.ts";
import { copyRetryId } from "../errors/idempotent-retry-advice.ts";
import { isRetryRefusal } from "../errors/retry-refusals.ts";
import type { Action } from "./grant.ts";

export type Permission = Operation["permission"];

/** Health checks and reflection need no credentials. The whole path is matched, so `..` cannot reach another route. */
const publicPathPattern = /^\/grpc\.(health|reflection)\.[\w.]+\/\w+$/;
const redactedMessage = 'Error details require the "read" permission.';
const declared: readonly Operation[] = Object.values(operations);

/** Returns the permissions that a request requires. An unknown path requires the strictest one for its service. */
export function requiredActions(method: string, path: string, accept?: string | null): readonly Action[] {
  if (publicPathPattern.test(path)) return [];
  const [, service, call] = /^\/agentmatic\.v1\.(\w+)\/(\w+)$/.exec(path) ?? [];
  if (service === "WorkerService") return ["work"];
  // This stream multiplexes both Submit and Wait calls.
  if (service === "RunService" && call === "Converse") return ["run", "read"];
  if (service === "RunService") return [declared.find(({ rpc }) => rpc === call)?.permission ?? "run"];
  if (service !== undefined) return ["admin"];
  const operation = findRoute(method, path);
  // The response is the run's event stream, which contains the thread's state.
  if (operation === operations.submit && accept?.includes("text/event-stream")) return ["run", "read"];
  return [operation?.permission ?? (method === "GET" || method === "HEAD" ? "read" : "run")];
}

/** Restricts a caller who has only one of the two permissions. */
export function restrictToPermission(runs: RunsApi, permission: Permission): RunsApi {
  return withMiddleware(runs, permission === "read" ? readOnly : writeOnly);
}

/** Also disables the side effects of reading: cancelling a run on disconnect, and slowing it through backpressure. */
const readOnly: Middleware = {
  request({ operation, request }) {
    if (operation.permission !== "read") throw permissionDenied("This call", "run");
    if (request.onDisconnect === "cancel") throw permissionDenied('onDisconnect: "cancel"', "run");
    return operation.returns === "frame" ? { ...request, awaited: false } : request;
  },
  results: { permissions: (granted) => ({ ...granted, isReadOnly: true }) },
};

/** Lets the caller start and control runs, and closes every path by which those calls could return state. */
const writeOnly: Middleware = {
  request(call) {
    const { permission, returns } = call.operation;
    if (permission !== "run" || !writeOnly.results?.[returns]) throw permissionDenied("This call", "read");
    if (runOptionsOf(call)?.webhook !== undefined)
      throw permissionDenied("A webhook receives the thread's state, so it", "read");
    return call.request;
  },
  results: {
    run: redactContent,
    thread: ({ threadId, status, createdAtMs, updatedAtMs, graph, lastRunId }) => ({
      threadId,
      status,
      createdAtMs,
      updatedAtMs,
      metadata: {},
      ...(graph !== undefined && { graph }),
      ...(lastRunId !== undefined && { lastRunId }),
    }),
    schedule: "keep",
    checkpoint: "keep",
    receipt: "keep",
    nothing: "keep",
  },
  error: redactGraphError,
};

/** The fields of a run that cannot quote its state. */
const contentFreeFields: ReadonlySet<string> = new Set([
  ...["runId", "threadId", "after", "checkpointId", "correlationId", "workerId", "graph"],
  ...["status", "attempt", "active", "cancelRequested", "createdAtMs", "caller", "history", "waiting", "superseded"],
  ...["isAnswerPending", "repairResult"],
]);

/** Cancelling a finished run returns its record, whose metadata and error message may quote state. */
function redactContent(run: RunView): RunView {
  const allowed = Object.entries(run).filter(([field]) => contentFreeFields.has(field));
  const error = run.error && { error: { code: run.error.code, message: redactedMessage } };
  const rejection = run.rejection && { rejection: { code: run.rejection.code, message: redactedMessage } };
  return { ...Object.fromEntries(allowed), ...error, ...rejection } as RunView;
}

/** Writing a checkpoint runs the graph's reducers, validators and routers, and an answer its schema. Their errors may quote state. */
function redactGraphError(thrown: unknown, { name, operation }: Call): unknown {
  // A refusal may name the run's tasks and signals.
  if ((name === "retryFrom" || name === "repair") && isRetryRefusal(thrown))
    return new AgentmaticError("FailedPrecondition", redactedMessage, {
      details: AgentmaticError.from(thrown).details,
    });
  const isRejection = name === "resume" && AgentmaticError.is(thrown) && isAnswerRejection(errorValue(thrown));
  if (operation.returns !== "checkpoint" && !isRejection) return thrown;
  const { code, retryAfterMs } = AgentmaticError.from(thrown);
  const redacted = new AgentmaticError(code, redactedMessage, retryAfterMs === undefined ? {} : { retryAfterMs });
  return copyRetryId(redacted, thrown);
}

function permissionDenied(subject: string, action: Permission): AgentmaticError {
  const message = `${subject} requires the "${action}" permission. Add it to the token.`;
  return new AgentmaticError("PermissionDenied", message, { details: { action } });
}
