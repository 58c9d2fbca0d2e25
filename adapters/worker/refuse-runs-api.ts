/** Tells a client of the runs API that it has called a worker's port. */
import { AgentmaticError } from "../../src/errors.ts";
import { findRoute } from "../../src/run/api/operations.ts";
import { toErrorResponse } from "../../src/server/http/error-response.ts";
import { refuseRunService } from "../../src/server/rpc/runs/refuse-run-service.ts";
import type { Handlers } from "../host/server/request-listener.ts";

/** The RPC refusal needs no credentials, because reflection already shows anyone which services a port has. */
export function refuseRunsApi(): Pick<Handlers, "refusals" | "fallback"> {
  const text =
    'This is a worker\'s port, which does not serve the runs API (RunService). Call the backend that mounts app.handler(), "agentmatic serve" or a peer instead.';
  const error = new AgentmaticError("Unsupported", text, { details: { reason: "worker-port" } });
  return {
    refusals: refuseRunService(error),
    fallback: ({ method, url }) =>
      findRoute(method, new URL(url).pathname) ? toErrorResponse(error) : new Response(null, { status: 404 }),
  };
}
