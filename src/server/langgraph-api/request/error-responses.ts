import { AgentmaticError, type ErrorValue } from "../../../errors.ts";
import { toErrorResponse } from "../../http/error-response.ts";
import type { ApiCall } from "./api-call-context.ts";
import { AuthRejection } from "./authorizer.ts";

/** Logs and masks an unexpected error, because its message may contain state. */
export function toPublicError(thrown: unknown, onError: ApiCall["onError"]): AgentmaticError {
  if (AgentmaticError.is(thrown)) return AgentmaticError.from(thrown);
  if (thrown instanceof AuthRejection) return new AgentmaticError("PermissionDenied", thrown.message);
  onError(thrown);
  return new AgentmaticError("Internal", "internal error");
}

export function errorResponse(thrown: unknown, onError: ApiCall["onError"]): Response {
  if (thrown instanceof AuthRejection) return Response.json({ detail: thrown.message }, thrown.init);
  // A custom route may throw Hono's `HTTPException`.
  if (thrown instanceof Error && "getResponse" in thrown && typeof thrown.getResponse === "function")
    return thrown.getResponse();
  const error = toPublicError(thrown, onError);
  const { status, headers } = toErrorResponse(error);
  // These errors get status 422, because the SDK would retry their usual statuses, 501 and 412.
  const isPermanent = error.code === "Unsupported" || error.code === "FailedPrecondition";
  return Response.json(
    { detail: error.message, code: error.code, details: error.details },
    { status: isPermanent ? 422 : status, headers },
  );
}

/** Describes a run's failure by what the graph's code threw, as LangGraph does. */
export function toRunError({ code, message, cause }: ErrorValue): { error: string; message: string } {
  return { error: cause?.name ?? code, message: cause?.message ?? message };
}
