/** Builds the client side of a deployed agent from what its workers have recorded in the store. */
import { type ClusterBinding, CompiledGraph } from "../api/compiled-graph.ts";
import { StateGraph, type StateGraphCompileOptions } from "../api/state-graph.ts";
import { AgentmaticError, checkNames, invalid } from "../errors.ts";
import { START } from "../graph/execution-plan.ts";
import type { ChannelSpec } from "../graph/state/channels.ts";
import { baseVersion, servesVersion } from "../run/graph-version.ts";
import { defaultEntry, readCatalog } from "../run/store/graph-version-catalog.ts";
import { type AgentChannels, createChannels } from "./react-agent.ts";
import { createRetrievalChannels } from "./retrieval/retrieval-agent.ts";

/** Options for `Agent.connect`. */
export interface ConnectAgentOptions extends Pick<StateGraphCompileOptions, "ports"> {
  cluster: ClusterBinding;
  /** The store that the workers share. Defaults to the one in the environment. */
  checkpointer?: Exclude<StateGraphCompileOptions["checkpointer"], boolean | undefined>;
  /** Defaults to the version of the worker that started last. */
  version?: string;
}

export async function connectAgent(name: string, options: ConnectAgentOptions): Promise<CompiledGraph<AgentChannels>> {
  if (typeof name !== "string" || name === "") throw invalid("name", "must be a non-empty string");
  if (typeof options?.cluster?.runner !== "function") throw invalid("cluster", "must be a ClusterConfig");
  checkNames("", options, { cluster: true, checkpointer: true, version: true, ports: true });
  const { cluster, version } = options;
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
  const { kind, nodes, maxSteps, hasOutput } = entry.agent;
  const rejectLocalCall = (): never => {
    throw new AgentmaticError(
      "Unsupported",
      `Agent "${name}" runs only on its workers and cannot be a subgraph. Invoke it with a threadId.`,
    );
  };
  const graph = new StateGraph<ChannelSpec>(
    kind === "retrieval" ? createRetrievalChannels() : createChannels(hasOutput),
  );
  // Breakpoints and stored tasks refer to the nodes, but only workers follow the edges.
  for (const node of nodes) graph.addNode(node, rejectLocalCall).addEdge(START, node);
  // A version without a tool fingerprint runs with the tools and approval settings of the worker.
  const plan = graph.plan({ name, maxSteps, version: baseVersion(entry.version) });
  const { residency } = entry;
  return new CompiledGraph({ ...plan, ...(residency && { residency }) }, options);
}
