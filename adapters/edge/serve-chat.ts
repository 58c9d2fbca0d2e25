/** Serves `useChat` from an edge worker. This module is loaded by the first chat request. */

import type { Plan } from "../../src/engine/graph/execution-plan.ts";
import { AgentmaticError, invalid } from "../../src/errors.ts";
import { chatHandler } from "../../src/sdk/ai-sdk/chat-handler.ts";
import { CompiledGraph } from "../../src/sdk/state-graph/compiled-graph.ts";
import { toErrorResponse } from "../../src/server/http/error-response.ts";
import { collectPlans } from "../host/config/exported-graphs.ts";
import { logCallError } from "../host/logging/log-call-error.ts";
import { edgePorts } from "./console-logger-ports.ts";
import type { EdgeChatOptions, EdgeWorkerOptions } from "./options.ts";
import type { RequestScopedCluster } from "./request-scoped-cluster.ts";

/** The answer executes on the request's own cluster, which keeps it running after the client has left. */
export async function serveChat(
  request: Request,
  { path: _path, graph: name, ...chatOptions }: EdgeChatOptions,
  { graphs, zones, ports = edgePorts }: EdgeWorkerOptions,
  scope: RequestScopedCluster,
): Promise<Response> {
  const cluster = { region: scope.region, ...(zones && { zones }), runner: () => scope.runner };
  try {
    const plan = selectPlan(graphs ? collectPlans(graphs) : [], name);
    const graph = new CompiledGraph(plan, { checkpointer: scope.saver, cluster, ports });
    const handle = chatHandler(graph, chatOptions);
    await scope.saver.setup().catch((thrown: unknown) => {
      logCallError(ports.logger, "chat", thrown);
      // The store's error may name its host, and the caller has not been authorized yet.
      throw new AgentmaticError("Unavailable", "The chat's store cannot be used. See the worker's log.");
    });
    return await handle(request);
  } catch (thrown) {
    return toErrorResponse(thrown);
  }
}

function selectPlan(plans: readonly Plan[], name: string | undefined): Plan {
  const agents = plans.filter(({ channels }) => channels.has("messages"));
  const [plan, ...others] = agents.filter((agent) => name === undefined || agent.name === name);
  if (plan && others.length === 0) return plan;
  const names = agents.map((agent) => `"${agent.name}"`).join(", ") || "none";
  throw invalid("chat.graph", `must name one of the agents in \`graphs\` (found: ${names})`);
}
