/** Builds the client side of a deployed agent from what its workers have recorded in the store. */
import { type ClusterBinding, CompiledGraph } from "../api/compiled-graph.ts";
import { StateGraph, type StateGraphCompileOptions } from "../api/state-graph.ts";
import { AgentmaticError, checkNames, invalid } from "../errors.ts";
import { START } from "../graph/execution-plan.ts";
import type { StandardSchema } from "../graph/standard-schema.ts";
import { baseVersion, servesVersion } from "../run/graph-version.ts";
import { defaultEntry, readCatalog } from "../run/store/graph-version-catalog.ts";
import { type AgentChannels, createChannels, readContextSchema } from "./react-agent.ts";

/** Options for `Agent.connect`. */
export interface ConnectAgentOptions extends Pick<StateGraphCompileOptions, "ports"> {
  cluster: ClusterBinding;
  /** The store that the workers share. Defaults to the one in the environment. */
  checkpointer?: Exclude<StateGraphCompileOptions["checkpointer"], boolean | undefined>;
  /** Defaults to the version of the worker that started last. */
  version?: string;
  /** Required if the agent has a context schema, because the caller validates the context. */
  context?: StandardSchema;
}

export async function connectAgent(name: string, options: ConnectAgentOptions): Promise<CompiledGraph<AgentChannels>> {
  if (typeof name !== "string" || name === "") throw invalid("name", "must be a non-empty string");
  if (typeof options?.cluster?.runner !== "function") throw invalid("cluster", "must be a ClusterConfig");
  checkNames("", options, { cluster: true, checkpointer: true, version: true, context: true, ports: true });
  const { cluster, version, context } = options;
  const store = options.checkpointer ?? (await cluster.defaultSaver?.());
  if (typeof store?.getDocument !== "function")
    throw invalid("checkpointer", "must be the store that the workers share");
  const reading = readCatalog(store, name);
  cluster.keepOpen?.(reading);
  const entry = defaultEntry(
    (await reading).filter((known) => version === undefined || servesVersion(known.version, version)),
  );
  if (!entry?.agent) {
    const text = `No worker has registered an agent "${name}"${version ? ` of version "${version}"` : ""} in this store. Start or upgrade its workers first.`;
    throw new AgentmaticError("NotFound", text);
  }
  const { maxSteps, hasOutput, hasContext } = entry.agent;
  if (hasContext && !context) throw invalid("context", `is required; pass the context schema of agent "${name}"`);
  const rejectLocalCall = (): never => {
    throw new AgentmaticError(
      "Unsupported",
      `Agent "${name}" runs only on its workers and cannot be a subgraph. Invoke it with a threadId.`,
    );
  };
  // A version without a tool fingerprint runs with the tools and approval settings of the worker.
  const plan = new StateGraph(createChannels<undefined>(hasOutput))
    .addNode("agent", rejectLocalCall)
    .addNode("tools", rejectLocalCall)
    .addEdge(START, "agent")
    .addEdge("agent", "tools")
    .addEdge("tools", "agent")
    .plan({ name, maxSteps, version: baseVersion(entry.version) });
  const { residency } = entry;
  return new CompiledGraph({ ...plan, ...readContextSchema(context), ...(residency && { residency }) }, options);
}
