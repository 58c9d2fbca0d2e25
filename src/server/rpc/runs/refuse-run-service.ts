import { createConnectRouter } from "@connectrpc/connect";
import type { UniversalHandler } from "@connectrpc/connect/protocol";
import type { AgentmaticError } from "../../../errors.ts";
import { toConnectError } from "../conversion/errors.ts";
import { RunService } from "../gen/agentmatic/v1/service_pb.ts";

/** Returns handlers that fail every call of `RunService` with this error, in the call's protocol and without reading its body. */
export function refuseRunService(error: AgentmaticError): readonly UniversalHandler[] {
  const router = createConnectRouter({ requestGate: () => Promise.reject(toConnectError(error)) });
  return router.service(RunService, {}).handlers;
}
