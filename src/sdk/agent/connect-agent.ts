/** Builds the client side of a deployed agent from what its workers have recorded in the store. */

import { type AgentDescription, type Plan, START } from "../../engine/graph/execution-plan.ts";
import type { ChannelSpec } from "../../engine/graph/state/channels.ts";
import { ephemeral } from "../../engine/graph/state/specialized-channels.ts";
import { AgentmaticError, checkNames, invalid } from "../../errors.ts";
import { baseVersion, servesVersion } from "../../run/versions/graph-version.ts";
import { defaultEntry, type GraphCatalog, readCatalog } from "../../run/versions/graph-version-catalog.ts";
import type { ClusterBinding } from "../state-graph/binding-types.ts";
import { CompiledGraph } from "../state-graph/compiled-graph.ts";
import { StateGraph, type StateGraphCompileOptions } from "../state-graph/state-graph.ts";
import { DeployFollowingGraph } from "./deploy-following-graph.ts";
import { type AgentChannels, createChannels } from "./react-agent.ts";
import { createRetrievalChannels } from "./retrieval/retrieval-agent.ts";

/** Options for `Agent.connect`. */
export interface ConnectAgentOptions extends Pick<StateGraphCompileOptions, "ports"> {
  /** The cluster whose workers execute the runs. */
  cluster: ClusterBinding;
  /** The store that the workers share. Defaults to the one in the environment. */
  checkpointer?: Exclude<StateGraphCompileOptions["checkpointer"], boolean | undefined>;
  /** Pins every run to this version. By default, each run gets a version that is deployed when it is submitted. */
  version?: string;
}

export async function connectAgent(name: string, options: ConnectAgentOptions): Promise<CompiledGraph<AgentChannels>> {
  if (typeof name !== "string" || name === "") throw invalid("name", "must be a non-empty string");
  if (typeof options?.cluster?.runner !== "function")
    throw invalid("cluster", "must be a ClusterConfig. To call `agentmatic serve` instead, pass its url");
  checkNames("", options, { cluster: true, checkpointer: true, version: true, ports: true });
  const { cluster, version } = options;
  const store = options.checkpointer ?? (await cluster.defaultSaver?.());
  if (typeof store?.getDocument !== "function")
    throw invalid("checkpointer", "must be the store that the workers share");
  const readPlan = async () => {
    const reading = readCatalog(store, name).catch(emptyIfNotSetUp);
    cluster.keepOpen?.(reading);
    const catalog = (await reading).filter((known) => version === undefined || servesVersion(known.version, version));
    return buildStandInPlan(name, catalog, version);
  };
  const plan = await readPlan();
  return version === undefined && cluster.choosesVersions
    ? new DeployFollowingGraph(plan, readPlan, options)
    : new CompiledGraph(plan, options);
}

/** The first worker sets up the store. */
export function emptyIfNotSetUp(thrown: unknown): GraphCatalog {
  if (AgentmaticError.is(thrown) && thrown.details.reason === "not-set-up") return [];
  throw thrown;
}

/** Builds a plan without code that can read the threads of any version in the catalog. */
export function buildStandInPlan(name: string, catalog: GraphCatalog, version: string | undefined): Plan {
  const entry = defaultEntry(catalog);
  if (!entry?.agent) {
    const text = `No worker has registered an agent "${name}"${version ? ` of version "${version}"` : ""} in this store. Start or upgrade its workers first.`;
    throw new AgentmaticError("NotFound", text);
  }
  const rejectLocalCall = (): never => {
    throw new AgentmaticError(
      "Unsupported",
      `Agent "${name}" runs only on its workers and cannot be a subgraph. Invoke it with a threadId.`,
    );
  };
  const { kind, maxSteps } = entry.agent;
  const agents = catalog.flatMap(({ agent }) => agent ?? []);
  // A durable AI SDK agent takes its calls, and returns their results, in further channels.
  const added = (entry.parts ?? []).filter(
    (part) => part.path === "" && part.kind === "channel" && part.detail === "ephemeral",
  );
  const graph = new StateGraph<ChannelSpec>({
    ...Object.fromEntries(added.map(({ name }) => [name, ephemeral({ guard: false })])),
    ...(kind === "retrieval" ? createRetrievalChannels() : createChannels(agents.some(({ hasOutput }) => hasOutput))),
  });
  // Breakpoints and stored tasks refer to the nodes, but only workers follow the edges.
  for (const node of new Set(agents.flatMap(({ nodes }) => nodes)))
    graph.addNode(node, rejectLocalCall).addEdge(START, node);
  // A version without a tool fingerprint runs with the tools and approval settings of the worker.
  const plan = graph.plan({ name, maxSteps, version: baseVersion(entry.version) });
  const { residency } = entry;
  // Only the plan of an agent finds the tasks of tool calls that a later turn repeats for staff.
  const agent = kind !== "retrieval" && ({ kind, llm: "", system: "", delegates: [] } as AgentDescription);
  return { ...plan, ...(agent && { agent }), ...(residency && { residency }) };
}
