import type { ToolSet } from "ai";
import { Send } from "../../../engine/graph/command.ts";
import { anyTool, createToolManifest } from "../../../engine/graph/compiler/tool-manifest.ts";
import { type AgentDescription, END, START } from "../../../engine/graph/execution-plan.ts";
import { Annotation } from "../../../engine/graph/state/channels.ts";
import { ephemeral } from "../../../engine/graph/state/specialized-channels.ts";
import { checkNames, invalid, type OptionNames } from "../../../errors.ts";
import { isObject } from "../../../run/request/field-validators.ts";
import { fingerprintJson } from "../../agent/fingerprint-json.ts";
import { createConversationChannel } from "../../agent/messages.ts";
import { checkFunction } from "../../agent/model-turn/model-settings.ts";
import { type RunTools, shareRunTools } from "../../agent/tools/run-tools.ts";
import { createModelAccounting } from "../../agent/usage/model-accounting.ts";
import { usageChannel } from "../../agent/usage/token-usage.ts";
import { CompiledGraph } from "../../state-graph/compiled-graph.ts";
import { StateGraph, type StateGraphCompileOptions } from "../../state-graph/state-graph.ts";
import type { DurableChannels, DurableState, OpenCall, StepRecord } from "./agent-state.ts";
import { listApprovalModes } from "./approval-modes.ts";
import {
  checkModelOptions,
  checkSettings,
  checkUserOption,
  type DurableModelOptions,
  modelOptionNames,
  unsupportedSetting,
} from "./check-settings.ts";
import { defineDurableAgent } from "./create-durable-agent.ts";
import type { AgentShape, CallOptionsOf, DurableAgent, DurableUserOption } from "./durable-agent.ts";
import type { SdkAgent } from "./execution/agent-loop.ts";
import { answerOpenCall } from "./execution/answer-open-call.ts";
import { recoverStep } from "./execution/recover-step.ts";
import { runAgentStep } from "./execution/run-agent-step.ts";
import type { Fields } from "./fields.ts";
import { supportedVersions } from "./load-ai-sdk.ts";
import { warnAboutRebuilds } from "./warn-about-rebuilds.ts";

const graphOptionNames = {
  checkpointer: true,
  cluster: true,
  residency: true,
  region: true,
  zones: true,
  memoryScope: true,
  version: true,
  versionSalt: true,
  patches: true,
  retiredPatches: true,
  addedTasks: true,
  cleanup: true,
  replay: true,
  ports: true,
} as const;

/** Options for `durable`. */
export interface DurableOptions<CallOptions = never>
  extends DurableModelOptions,
    DurableUserOption<CallOptions>,
    Pick<StateGraphCompileOptions, keyof typeof graphOptionNames> {
  /** Identifies the agent in workers, run records and spans. */
  name: string;
  /** Returns further tools for each run, such as those of its user's MCP servers. */
  tools?: RunTools<Readonly<Record<string, object>>>;
}

/** The agent's `stopWhen` limits a call. This only ends a loop that would never stop. */
const maxSteps = 10_000;

const stepRecords = Annotation<readonly StepRecord[]>({ reducer: (current, added) => [...current, ...added] });

/**
 * Makes a `ToolLoopAgent` of the AI SDK durable. The SDK's own loop runs over stored model responses and tool results, so after a
 * crash no finished call is repeated. Export the result for workers to serve, or pass it to `chatHandler`. Build it once:
 * for settings that depend on the request, use `durableTurn`.
 *
 * A checkpointer alone has no recovery job: a killed run waits for the next call on its thread. `createApp` resumes it at startup.
 *
 * @throws `InvalidArgument` for an invalid option, and `Unsupported` with the name of a setting that cannot be durable.
 * @example
 * ```ts
 * export const support = durable(new ToolLoopAgent({ model, tools }), { name: "support" });
 * export const app = createApp({ graphs: { support } });
 * await app.start();
 * const { text } = await app.graphs.support.generate({ prompt: "Where is my order?", threadId: "chat-1" });
 * ```
 */
export function durable<Source extends AgentShape & { readonly settings: object }>(
  agent: Source,
  options: DurableOptions<CallOptionsOf<Source>>,
): DurableAgent<Source> {
  const source = checkAgent(agent);
  if (typeof options?.name !== "string" || options.name === "") throw invalid("name", "must be a non-empty string");
  const names: OptionNames<DurableOptions> = {
    ...graphOptionNames,
    ...modelOptionNames,
    name: true,
    user: true,
    tools: true,
  };
  checkNames("", options, names);
  checkModelOptions(options);
  const { llmRegion, price, budget, user, tools: runTools, ...compile } = options;
  checkUserOption(user);
  warnAboutRebuilds(options.name);
  const { settings } = source;
  if (runTools !== undefined) checkFunction(runTools, "tools");
  const loadAgent = runTools && shareRunTools(runTools, (tools) => addTools(source, tools as ToolSet));
  const { plan } = new StateGraph(createChannels() as DurableChannels)
    .addNode("agent", async (state, context) =>
      runAgentStep(loadAgent ? await loadAgent(context) : source, { llmRegion, price, budget }, state, context),
    )
    .addNode<OpenCall>("tools", async (call, context) => {
      // An approval needs no tool.
      const own = loadAgent && !call.approvalId ? await loadAgent(context) : source;
      return answerOpenCall(own.settings.tools as ToolSet, call, context);
    })
    .addEdge(START, "agent")
    .addConditionalEdges("agent", routeStep, ["agent", "tools", END])
    .addEdge("tools", "agent")
    .compile({ ...compile, maxSteps });
  const rules = [...listApprovalModes(settings), ...(runTools ? [[anyTool, "never"] as const] : [])];
  const tools = createToolManifest([{ name: plan.name, tools: rules }], []);
  // Added after compiling, so that the graph keeps the version to which the waiting runs of release 0.4 are pinned.
  const channels = new Map(plan.channels).set("stepRecords", stepRecords as never);
  const models = createModelAccounting({ budget, price }, settings.model);
  const graph = new CompiledGraph(
    { ...plan, channels, tools, input: ["messages", "usage", "call"], agent: describeAgent(settings), models },
    compile,
  );
  const location = compile.cluster ? "remote" : graph.checkpointer ? "local" : "memory";
  return defineDurableAgent(options.name, agent.id, {
    graph,
    location,
    settings,
    ...(user && { user }),
  }) as DurableAgent<Source>;
}

function checkAgent(agent: unknown): SdkAgent {
  const { settings, generate, stream } = (agent ?? {}) as Partial<SdkAgent>;
  let base: object | null = typeof agent === "object" ? agent : null;
  while (base && !Object.hasOwn(base, "settings")) base = Object.getPrototypeOf(base);
  if (!settings || !base || base === agent)
    throw invalid("agent", `must be a ToolLoopAgent of "ai" ${supportedVersions}`);
  for (const [name, method] of Object.entries({ generate, stream }))
    if (method !== (base as Fields)[name])
      throw unsupportedSetting(
        `agent.${name}`,
        "it overrides the SDK's method. Move its code to prepareCall, or use durableCall",
      );
  checkSettings(settings);
  return new (base.constructor as new (settings: Fields) => SdkAgent)(settings);
}

/** A tool must not replace one of the agent's own, whose approval it would drop. */
function addTools(agent: SdkAgent, tools: ToolSet): SdkAgent {
  const { settings } = agent;
  if (!isObject(tools)) throw invalid("tools", "the function must return a record of AI SDK tools by name");
  const own = (settings.tools ?? {}) as ToolSet;
  const taken = Object.keys(tools).find((name) => Object.hasOwn(own, name));
  if (taken !== undefined) throw invalid(`tools.${taken}`, "the agent has a tool of this name already");
  return new (agent.constructor as new (settings: Fields) => SdkAgent)({ ...settings, tools: { ...own, ...tools } });
}

function createChannels(): Omit<DurableChannels, "stepRecords"> {
  return {
    messages: {
      ...createConversationChannel(),
      recover: async (step) => recoverStep(step),
    },
    usage: usageChannel,
    // The answers to parallel open calls all write the same call.
    call: ephemeral({ guard: false }),
    progress: ephemeral(),
    openCalls: ephemeral(),
    result: ephemeral(),
  };
}

function routeStep({ progress, openCalls = [] }: DurableState): "agent" | typeof END | Send[] {
  if (progress) return "agent";
  return openCalls.length > 0 ? openCalls.map((call) => new Send("tools", call)) : END;
}

function describeAgent({ model, instructions, tools }: Fields): AgentDescription {
  const { provider = "", modelId = model } = (model ?? {}) as Fields;
  const summaries = Object.entries((tools ?? {}) as ToolSet).map(([name, { description }]) => ({ name, description }));
  const definition = { system: instructions, tools: summaries };
  return {
    kind: "react",
    llm: fingerprintJson([provider, modelId]),
    system: fingerprintJson(instructions ?? ""),
    definition,
    delegates: [],
  };
}
