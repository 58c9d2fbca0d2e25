/** What an end user sees of a thread: its graph's output channels, its questions, and what nodes stream to their caller. */

import { INTERRUPT, type Plan } from "../../engine/graph/execution-plan.ts";
import { withoutStacks } from "../../run/errors/serialize-error-cause.ts";
import { isObject } from "../../run/request/field-validators.ts";
import type { CatalogEntry } from "../../run/store/graph-version-catalog.ts";
import { readProperty } from "../../util/read-property.ts";
import type { TaskSnapshot } from "../state-graph/state-snapshot.ts";
import type { StreamConfig } from "../state-graph/stream-chunks.ts";
import type { CallBody, CallName } from "../url-client/protocol.ts";
import { denied, needsBackend } from "./end-user-limits.ts";

/** A durable agent's working state, which holds its instructions and the options of a backend's call. */
const internalAgentChannels = ["call", "progress", "openCalls"];

/** Returns the plan for an end user's calls. Throws `PermissionDenied` if the graph does not say which channels are public. */
export function toEndUserPlan(plan: Plan, { agent, interfaces }: CatalogEntry): Plan {
  if (agent)
    return { ...plan, output: [...plan.channels.keys()].filter((name) => !internalAgentChannels.includes(name)) };
  if (plan.functional || interfaces?.[0]?.isDeclared) return plan;
  throw denied(
    "graph",
    `an end user cannot call "${plan.name}", because they could set and read all of its state. Declare the public channels with new StateGraph(state, { input, output }), or call it through a backend`,
  );
}

/** Throws `PermissionDenied` for a call whose response would show more than the plan's output. */
export function checkEndUserView(name: CallName, { config, args }: CallBody, plan: Plan, isAgent: boolean): void {
  const { streamMode = "updates", subgraphs, configurable } = config as StreamConfig;
  if (subgraphs || configurable?.checkpoint_ns || readProperty(args.options, "subgraphs"))
    throw needsBackend("subgraphs", "read the state of a subgraph");
  if (readProperty(args.settings, "sendSubagents")) throw needsBackend("sendSubagents", "follow sub-agents");
  const showsMessages = plan.output?.includes("messages");
  if (name === "chat" && !showsMessages) throw needsBackend("graph", 'chat with a graph whose output lacks "messages"');
  // A task's result looks like the update of a node with its name. Only an agent's node names are not the application's.
  const modes = ["values", "custom", ...(showsMessages ? ["messages"] : []), ...(isAgent ? ["updates"] : [])];
  if (name === "stream" && ![streamMode].flat().every((mode) => modes.includes(mode)))
    throw denied("streamMode", `for an end user of "${plan.name}", it must be one of ${modes.join(", ")}`);
}

/** Removes what the plan's output does not limit from the results of a call that `checkEndUserView` has allowed. */
export async function* toEndUserResults(
  results: AsyncIterable<unknown>,
  name: CallName,
  { streamMode = "updates" }: StreamConfig,
  graph: { readonly plan: Plan },
): AsyncGenerator<unknown, void> {
  const hasLabels = Array.isArray(streamMode);
  for await (const result of results) {
    if (name !== "stream") {
      yield name === "invoke" ? result : withoutTaskResults(result);
      continue;
    }
    const [mode, data] = hasLabels ? (result as unknown[]) : [streamMode, result];
    if (mode !== "updates") {
      yield result;
      continue;
    }
    const updates = selectUpdates(graph.plan, data as Record<string, unknown>);
    if (updates) yield hasLabels ? [mode, updates] : updates;
  }
}

function withoutTaskResults(snapshot: unknown): unknown {
  if (!isObject(snapshot)) return snapshot;
  const tasks = (snapshot.tasks as TaskSnapshot[]).map(({ result: _result, state: _state, ...task }) =>
    withoutStacks(task),
  );
  return { ...snapshot, tasks };
}

/** Returns undefined for the result of a task. */
function selectUpdates(plan: Plan, updates: Record<string, unknown>): object | undefined {
  if (INTERRUPT in updates) return updates;
  const node = Object.keys(updates).find((name) => plan.nodes.has(name));
  return node === undefined ? undefined : { ...updates, [node]: selectWrites(plan, updates[node]) };
}

function selectWrites(plan: Plan, writes: unknown): unknown {
  if (Array.isArray(writes)) return writes.map((each) => selectWrites(plan, each));
  return Object.fromEntries(Object.entries(writes ?? {}).filter(([channel]) => plan.output?.includes(channel)));
}
