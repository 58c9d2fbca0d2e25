/** Adds request validation, caller lookup and error mapping to the unary handlers of `RunService`. */
import type { Message } from "@bufbuild/protobuf";
import type { HandlerContext } from "@connectrpc/connect";
import type { ContextOf } from "../../../run/api/runs-api.ts";
import { overridingOwner } from "../../../run/owner.ts";
import type { CallerContext } from "../../../run/request/normalize-run-context.ts";
import { pickContextFields } from "../../../run/request/normalize-run-context.ts";
import { traceOf } from "../../../run/request/trace-context.ts";
import type { RunContext } from "../../../run/worker-protocol-types.ts";
import type { ErrorMapper } from "../handler-errors.ts";
import { checkRequest } from "../limits/request-field-limits.ts";

export type CallContext = Pick<HandlerContext, "requestHeader" | "signal">;

export interface Caller {
  readonly signal: AbortSignal;
  /** Third-party clients send the trace context in W3C headers rather than in the run's context. */
  readonly trace: Partial<RunContext>;
  /** What the server derived from the headers. It overrides the context in the request. */
  readonly known: CallerContext;
}

export type WrapUnary = <Request extends Message, Response>(
  handle: (request: Request, caller: Caller) => Promise<Response>,
) => (request: Request, context: HandlerContext) => Promise<Response>;

export function createUnaryWrapper(mapError: ErrorMapper, contextOf: ContextOf | undefined): WrapUnary {
  return (handle) => async (request, context) => {
    try {
      checkRequest(context.method.input, request);
      return await handle(request, await resolveCaller(context, contextOf));
    } catch (thrown) {
      throw mapError(thrown);
    }
  };
}

export async function resolveCaller(
  { requestHeader: headers, signal }: CallContext,
  contextOf: ContextOf | undefined,
): Promise<Caller> {
  const trace = traceOf(headers);
  return {
    signal,
    trace: trace ? { trace } : {},
    known: overridingOwner(pickContextFields(await contextOf?.(headers))),
  };
}
