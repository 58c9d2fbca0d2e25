/** What an end user sees of a thread: its graph's output channels, its questions, and what nodes stream to their caller. */

import { INTERRUPT, type Plan } from "../../engine/graph/execution-plan.ts";
import type { ChannelSpec } from "../../engine/graph/state/channels.ts";
import { isObject } from "../../run/request/field-validators.ts";
import type { CatalogEntry } from "../../run/versions/graph-version-catalog.ts";
import { readProperty } from "../../util/read-property.ts";
import {
  publicAgentChannels,
  toPublicError,
  toPublicInterrupt,
  toPublicMessages,
} from "../run-handle/end-user-conversation.ts";
import { isInterrupted } from "../state-graph/results/invoke-result.ts";
import type { StateSnapshot } from "../state-graph/results/state-snapshot.ts";
import type { StreamConfig } from "../state-graph/results/stream-chunks.ts";
import type { CallBody, CallName } from "../url-client/protocol.ts";
import { denied, needsBackend } from "./end-user-limits.ts";

/** Returns the plan for an end user's calls. Throws `PermissionDenied` if the graph does not say which channels are public. */
export function toEndUserPlan(plan: Plan, { agent, interfaces }: CatalogEntry): Plan {
  if (agent) return { ...plan, output: [...plan.channels.keys()].filter((name) => publicAgentChannels.includes(name)) };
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
  if (readProperty(args.settings, "sendToolErrors")) throw needsBackend("sendToolErrors", "read the errors of tools");
  if (readProperty(args.settings, "toolOutput") === "result")
    throw needsBackend("toolOutput", "read the results of tools");
  if (readProperty(args.settings, "sendMetadataParts")) throw needsBackend("messageMetadata", "read an answer's usage");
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
  target: { readonly graph: { readonly plan: Plan }; isAgent(): boolean },
): AsyncGenerator<unknown, void> {
  const hasLabels = Array.isArray(streamMode);
  for await (const result of results) {
    const isAgent = target.isAgent();
    if (name !== "stream") {
      yield name === "invoke" ? toPublicValues(result, isAgent) : toPublicSnapshot(result, isAgent);
      continue;
    }
    const [mode, data] = hasLabels ? (result as unknown[]) : [streamMode, result];
    for (const shown of selectChunk(mode, data, target.graph.plan, isAgent)) yield hasLabels ? [mode, shown] : shown;
  }
}

/** Like a chat, an agent's stream has neither the tokens of sub-agents nor custom events other than data parts. */
function selectChunk(mode: unknown, data: unknown, plan: Plan, isAgent: boolean): unknown[] {
  if (mode === "values") return [toPublicValues(data, isAgent)];
  if (mode === "updates") return [selectUpdates(plan, data as Record<string, unknown>) ?? []].flat();
  if (isAgent && mode === "messages") return readProperty((data as unknown[])[1], "ns") === "" ? [data] : [];
  if (!isAgent || mode !== "custom") return [data];
  return isObject(data) && String(data.type).startsWith("data-") ? [{ type: data.type, data: data.data }] : [];
}

/** A graph's author has declared its output public, whereas an agent's messages also hold internal records. */
function toPublicValues(values: unknown, isAgent: boolean): unknown {
  const shown = isInterrupted(values) ? { ...values, [INTERRUPT]: values[INTERRUPT].map(toPublicInterrupt) } : values;
  return isAgent && isObject(shown) && shown.messages
    ? { ...shown, messages: toPublicMessages(shown.messages) }
    : shown;
}

function toPublicSnapshot(snapshot: unknown, isAgent: boolean): unknown {
  if (!snapshot) return snapshot;
  const { values, interrupts, tasks } = snapshot as StateSnapshot<ChannelSpec>;
  return {
    ...snapshot,
    values: toPublicValues(values, isAgent),
    interrupts: interrupts.map(toPublicInterrupt),
    tasks: tasks.map(({ id, name, path, interrupts, error }) => ({
      id,
      name,
      path,
      interrupts: interrupts.map(toPublicInterrupt),
      ...(error && { error: toPublicError({ ...error, details: { ...error.details, node: name } }) }),
    })),
  };
}

/** Returns undefined for the result of a task. */
function selectUpdates(plan: Plan, updates: Record<string, unknown>): unknown {
  if (INTERRUPT in updates) return toPublicValues(updates, false);
  const node = Object.keys(updates).find((name) => plan.nodes.has(name));
  return node === undefined ? undefined : { ...updates, [node]: selectWrites(plan, updates[node]) };
}

function selectWrites(plan: Plan, writes: unknown): unknown {
  if (Array.isArray(writes)) return writes.map((each) => selectWrites(plan, each));
  const selected = Object.entries(writes ?? {}).filter(([channel]) => plan.output?.includes(channel));
  return toPublicValues(Object.fromEntries(selected), true);
}
