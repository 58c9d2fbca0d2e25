import { createRouterTransport } from "@connectrpc/connect";
import { onTestFinished } from "vitest";
import { fromLangGraph } from "../../../adapters/langgraph/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import type { RunResult, RunsApi, SubmitRequest } from "../../../src/run/api/runs-api.ts";
import type { Json } from "../../../src/run/request/json-types.ts";
import { runClient } from "../../../src/server/rpc/runs/client.ts";
import { runRoutes } from "../../../src/server/rpc/runs/routes.ts";
import { RunsService } from "../../../src/server/runs-service/runs-service.ts";
import { MemorySaver } from "../../../src/storage/checkpoint/memory/memory-saver.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { InProcessCluster } from "../features/in-process-cluster.ts";

export interface HostedService {
  readonly runs: RunsApi;
  /** The same service without the RPC layer. */
  readonly local: RunsApi;
  readonly saver: Saver;
  /** Submits a run, by default on thread `t`, and waits for it. */
  run(input: Json, options?: Partial<SubmitRequest>): Promise<RunResult>;
}

/** Serves a LangGraph.js graph on one worker, behind the RPC service, until the test ends. */
export async function serveHosted(
  graph: unknown,
  name = "graph",
  saver: Saver = sharedSaver(),
): Promise<HostedService> {
  const { plan } = fromLangGraph(graph, { name });
  const cluster = await InProcessCluster.start([plan], { workers: 1, saver: () => saver });
  const service = new RunsService(cluster.coordinator);
  onTestFinished(async () => {
    service.close();
    await cluster[Symbol.asyncDispose]();
  });
  const runs = runClient(createRouterTransport(runRoutes(service.api)), systemPorts);
  return {
    runs,
    local: service.api,
    saver: cluster.saver,
    run: async (input, options) =>
      await runs.wait((await runs.submit({ graph: name, threadId: "t", input, ...options })).runId),
  };
}

/** Workers use their checkpoint cache only with a shared store. */
function sharedSaver(): Saver {
  return Object.defineProperty(new MemorySaver(), "shared", { value: true });
}

export function contentsOf(values: unknown): unknown[] {
  return (values as { messages?: { content: unknown }[] }).messages?.map(({ content }) => content) ?? [];
}
