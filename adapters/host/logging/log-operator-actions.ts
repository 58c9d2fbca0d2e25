/** Logs who changed what through the runs API. The table of operations decides which calls are changes. */

import { AgentmaticError } from "../../../src/errors.ts";
import type { Logger } from "../../../src/ports.ts";
import { type Call, forward, forwardStream, interceptCalls } from "../../../src/run/api/middleware.ts";
import type { RunsApi } from "../../../src/run/api/runs-api.ts";
import type { Principal } from "../../../src/run/auth/principal.ts";

/** The IDs of a rejected request have not been validated. */
const maxIdChars = 256;

/**
 * Logs names, IDs and the outcome. Inputs, answers, memory keys and error messages are left out, because they may hold
 * secrets or content that must stay in its region. A failed call is logged too, since it may have taken effect.
 */
export function logOperatorActions(runs: RunsApi, { subject, tenant }: Principal, logger: Logger): RunsApi {
  const log = (action: string, call: Call, outcome: string, result?: unknown) =>
    logger.log("info", "Operator action", {
      action,
      subject,
      ...(tenant !== undefined && { tenant }),
      ...idsOf(call, result),
      outcome,
    });
  // This option is the only way in which a read can change a run.
  const logSideEffect = (call: Call) => {
    if (call.request.onDisconnect === "cancel") log("cancelOnDisconnect", call, "requested");
    return call;
  };
  return interceptCalls({
    async unary(call) {
      if (call.operation.permission === "read") return await forward(runs, logSideEffect(call));
      const result = await forward(runs, call).catch((thrown: unknown) => {
        log(call.name, call, AgentmaticError.from(thrown).code);
        throw thrown;
      });
      log(call.name, call, "ok", result);
      return result;
    },
    stream: (call) => forwardStream(runs, logSideEffect(call)),
  });
}

/** The request's IDs take precedence. The result supplies those that the service generated. */
function idsOf({ operation, request }: Call, result: unknown): Record<string, string> {
  const generated = (result ?? {}) as Readonly<Record<string, unknown>>;
  const ids: Record<string, string> = {};
  for (const field of operation.ids) {
    const id = request[field] || generated[field === "newThreadId" ? "threadId" : field];
    if (typeof id === "string") ids[field] = id.slice(0, maxIdChars);
  }
  return ids;
}
