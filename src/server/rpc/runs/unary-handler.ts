/** Adds request validation, caller lookup and error mapping to the unary handlers of `RunService`. */
import type { Message } from "@bufbuild/protobuf";
import type { HandlerContext } from "@connectrpc/connect";
import { confineToContext, confineToTenant, readForwardedTenant } from "../../../run/api/confine-to-tenant.ts";
import type { ContextOf, RunsApi } from "../../../run/api/runs-api.ts";
import { overridingOwner, resolveTenant } from "../../../run/owner.ts";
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
  /** The API, confined to the tenant that `known` names, or for which another server has forwarded the call. */
  readonly runs: Required<RunsApi>;
}

export type WrapUnary = <Request extends Message, Response>(
  handle: (request: Request, caller: Caller) => Promise<Response>,
) => (request: Request, context: HandlerContext) => Promise<Response>;

export function createUnaryWrapper(
  mapError: ErrorMapper,
  runs: Required<RunsApi>,
  contextOf: ContextOf | undefined,
): WrapUnary {
  return (handle) => async (request, context) => {
    try {
      checkRequest(context.method.input, request);
      return await handle(request, await resolveCaller(context, runs, contextOf));
    } catch (thrown) {
      throw mapError(thrown);
    }
  };
}

export async function resolveCaller(
  { requestHeader: headers, signal }: CallContext,
  runs: Required<RunsApi>,
  contextOf: ContextOf | undefined,
): Promise<Caller> {
  const trace = traceOf(headers);
  const known = overridingOwner(pickContextFields(await contextOf?.(headers)));
  const forwarded = readForwardedTenant(headers, resolveTenant({ context: known }));
  const confined = forwarded === undefined ? confineToContext(runs, known) : confineToTenant(runs, forwarded);
  return { signal, trace: trace ? { trace } : {}, known, runs: confined };
}
