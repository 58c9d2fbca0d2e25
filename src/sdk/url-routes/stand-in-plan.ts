/** Builds a plan without code from what a graph's workers have recorded. It can start runs and read threads. */

import { nodeIdentifiers, type Plan, type PlanNode, START } from "../../engine/graph/execution-plan.ts";
import type { Channel } from "../../engine/graph/state/channels.ts";
import { AgentmaticError } from "../../errors.ts";
import { runIdBypassError } from "../../run/declared-run-id.ts";
import { baseVersion } from "../../run/versions/graph-version.ts";
import { type CatalogEntry, defaultEntry, type GraphCatalog } from "../../run/versions/graph-version-catalog.ts";
import { buildStandInPlan as buildAgentPlan } from "../agent/connect-agent.ts";
import { createChannels } from "../agent/react-agent.ts";
import { StateGraph } from "../state-graph/state-graph.ts";

type AnyChannel = Channel<unknown, unknown>;

/** Throws `NotFound` for an empty catalog, or `FailedPrecondition` if the workers have recorded too little. */
export function buildStandInPlan(name: string, catalog: GraphCatalog, version: string | undefined): Plan {
  const entry = defaultEntry(catalog);
  if (!entry) {
    const text = `No worker has registered "${name}"${version ? ` of version "${version}"` : ""} with this server. Check the name, or start its workers.`;
    throw new AgentmaticError("NotFound", text);
  }
  if (entry.agent) return buildAgentPlan(name, catalog, version);
  if (!entry.interfaces) {
    const text = `Graph "${name}" cannot be called through a URL: it is a LangGraph.js graph, or is too large to record. Use the LangGraph API or the runs API.`;
    throw new AgentmaticError("FailedPrecondition", text);
  }
  const emptyPlan = new StateGraph({})
    .addNode("none", needsCode)
    .addEdge(START, "none")
    .plan({ name, version: baseVersion(entry.version) });
  const { residency, outline } = entry;
  const plan = buildPlanAt("", emptyPlan, entry, catalog);
  return {
    ...plan,
    ...(outline && !plan.functional && { input: outline.inputs }),
    ...(residency && { residency }),
    ...(entry.hasRunId && { runId: () => Promise.reject(runIdBypassError(name)) }),
  };
}

/** Has the nodes and channels of every version, so that it can read the threads of each. */
function buildPlanAt(path: string, emptyPlan: Plan, entry: CatalogEntry, catalog: GraphCatalog): Plan {
  const partsOf = (entries: GraphCatalog, kind: string) =>
    entries.flatMap(({ parts = [] }) => parts.filter((part) => part.path === path && part.kind === kind));
  const interfaceAt = (at: string) => entry.interfaces?.find((each) => each.path === at);
  const nodes = partsOf(catalog, "node").map(({ name }): [string, PlanNode] => {
    const innerPath = `${path}${name}|`;
    const state = interfaceAt(innerPath)?.state;
    const subgraph = state && { state, plan: buildPlanAt(innerPath, emptyPlan, entry, catalog) };
    return [name, { ...emptyPlan.nodes.get("none")!, ...nodeIdentifiers(name), ...(subgraph && { subgraph }) }];
  });
  const channels = partsOf([...catalog, entry], "channel").map(({ name, detail }): [string, AnyChannel] => {
    const isMessages = path === "" && name === "messages" && entry.messages;
    return [
      name,
      isMessages ? (createChannels(false).messages as AnyChannel) : standInChannel(detail as AnyChannel["kind"]),
    ];
  });
  const output = interfaceAt(path)?.output;
  const untracked = channels.filter(([, { kind }]) => kind === "untracked").map(([name]) => name);
  return {
    ...emptyPlan,
    nodes: new Map(nodes),
    channels: new Map(channels),
    ...(output && { output }),
    ...(interfaceAt(path)?.isDeclared && { hasDeclaredInterface: true }),
    ...(untracked.length > 0 && { untracked }),
    ...(partsOf([entry], "entrypoint").length > 0 && { functional: true }),
  };
}

function standInChannel(kind: AnyChannel["kind"]): AnyChannel {
  if (kind === "last") return { kind };
  if (kind === "reduce") return { kind, reduce: needsCode };
  return { kind, fold: kind === "topic" || kind === "barrier" ? needsCode : (_current, updates) => updates.at(-1) };
}

/** Reading a thread applies reducers only to the update of a `Command` whose superstep has not finished. */
function needsCode(): never {
  const text =
    "This state has a pending update for a reducer, which only the workers have. Read it once the run has continued.";
  throw new AgentmaticError("FailedPrecondition", text);
}
