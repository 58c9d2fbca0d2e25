/** The ReAct agent graph, which alternates model calls and tool calls until the model stops requesting tools. */

import { Send } from "../../engine/graph/command.ts";
import { END, type Plan } from "../../engine/graph/execution-plan.ts";
import type { NodeContext } from "../../engine/graph/nodes/node-context.ts";
import { isStandardSchema, type JsonSchema, type StandardSchema } from "../../engine/graph/standard-schema.ts";
import type { Channel, StateOf } from "../../engine/graph/state/channels.ts";
import { ephemeral } from "../../engine/graph/state/specialized-channels.ts";
import { checkNames, invalid, type OptionNames } from "../../errors.ts";
import { CompiledGraph } from "../state-graph/compiled-graph.ts";
import { StateGraph, type StateGraphCompileOptions } from "../state-graph/state-graph.ts";
import { describeAgent } from "./describe-agent.ts";
import { type AgentMessage, createConversationChannel, type MessagesUpdate } from "./messages.ts";
import { createStructuredOutput } from "./model/response/structured-output.ts";
import type { AgentGraphInput } from "./model-message-types.ts";
import {
  agentOptionHints,
  agentOptionNames,
  type ModelSettings,
  pickCompileOptions,
  readModelSettings,
} from "./model-turn/model-settings.ts";
import { type ModelTurn, runModelTurn } from "./model-turn/model-turn.ts";
import type { Conversation } from "./model-turn/prepare-step.ts";
import { planAgent } from "./supervisor/background-tasks.ts";
import { attachToolManifest } from "./tools/attach-tool-manifest.ts";
import { planToolCallTasks } from "./tools/plan-tool-call-tasks.ts";
import { readToolSet, type ToolSet } from "./tools/read-tool-set.ts";
import { runToolCall, type ToolCall } from "./tools/run-tool-call.ts";
import { type RunTools, shareRunTools } from "./tools/run-tools.ts";
import type { Tool } from "./tools/tool.ts";
import { createModelAccounting } from "./usage/model-accounting.ts";
import { type Usage, usageChannel } from "./usage/token-usage.ts";

/** Options for `createReactAgent`. */
export interface ReactAgentOptions<Output = undefined> extends StateGraphCompileOptions, ModelSettings {
  name: string;
  /** The tools that the model can call, from `tool()`, `mcpTools()` or the AI SDK, or a function that returns them for each run. */
  tools?: ToolSet | RunTools<ToolSet>;
  /**
   * The maximum supersteps per run. A model call takes one, and the tool calls of one response share one. Default 25.
   */
  maxSteps?: number;
  /** The schema of the final answer, which is returned as `output`. The model gets up to 3 attempts to match it. */
  output?: StandardSchema<unknown, Output>;
  /** The output schema as JSON Schema draft-07. Required if the schema library cannot generate it. */
  outputJsonSchema?: JsonSchema;
  /** Parses the `context` of each run, however it was started. */
  context?: StandardSchema;
}

/** An agent's state: the conversation, the latest run's usage, and its structured output. */
export type AgentChannels<Output = undefined> = {
  readonly messages: Channel<readonly AgentMessage[], MessagesUpdate>;
  readonly usage: Channel<Usage, Usage>;
  /** Present only if an `output` schema is set and the latest run completed. */
  readonly output: Channel<Output | undefined, Output | undefined>;
};

/** The state of an agent graph. */
export type AgentState<Output = undefined> = StateOf<AgentChannels<Output>>;

/** The node names that breakpoints can refer to. */
export const agentNodes: readonly string[] = ["agent", "tools"];

const names: OptionNames<ReactAgentOptions> = {
  ...agentOptionNames,
  tools: true,
  output: true,
  context: true,
  outputJsonSchema: true,
};

/**
 * Creates a tool-calling agent with two nodes: `agent` calls the model, and `tools` runs each tool call as a parallel
 * task. Results are appended in call order. Each result is persisted immediately, so a finished call is not repeated
 * after a crash or while another call awaits approval.
 *
 * @throws `InvalidArgument` if an option is invalid.
 * @example
 * ```ts
 * const assistant = createReactAgent({ name: "assistant", llm: model, tools: [weather] });
 * const app = createApp({ graphs: { assistant } });
 * await app.start();
 * const question = { role: "user", content: "Is it raining in Oslo?" } as const;
 * const { messages } = await app.graphs.assistant.invoke({ messages: [question] }, { threadId: "chat-1" });
 * ```
 */
export function createReactAgent<Output = undefined>(
  options: ReactAgentOptions<Output>,
): CompiledGraph<AgentChannels<Output>, AgentGraphInput<AgentChannels<Output>>> {
  checkNames("", options, names, agentOptionHints);
  const { tools: rawTools = [], output, outputJsonSchema, budget } = options;
  const compile = pickCompileOptions(options);
  if (typeof compile.name !== "string" || compile.name === "") throw invalid("name", "must be a non-empty string");
  const read = (given: ToolSet) => readToolSet(given, "tools");
  const [tools, loadTools] =
    typeof rawTools === "function" ? [undefined, shareRunTools(rawTools, read)] : [read(rawTools), undefined];
  const { turn: turnOptions, policies } = readModelSettings(options, tools);
  const byName = indexByName(tools ?? []);
  const final = output === undefined ? undefined : createStructuredOutput(output, outputJsonSchema);
  const turn = { ...turnOptions, final };
  const callModel = async (state: Conversation, context: NodeContext) =>
    runModelTurn(loadTools ? { ...turn, tools: await loadTools(context) } : turn, state, context);
  const createGraph = () =>
    new StateGraph<AgentChannels<Output>>(createChannels<Output>(final !== undefined))
      .addNode("agent", (state, context) => callModel(state, context) as Promise<ModelTurn<Output>>, policies)
      .addNode<ToolCall>("tools", async (call, context) =>
        runToolCall(loadTools ? indexByName(await loadTools(context)) : byName, call, context, budget),
      )
      .addEdge("tools", "agent");
  const route = ({ messages, usage }: Conversation) => routeToolCalls(messages.at(-1), usage);
  const plan = planAgent(createGraph, { name: "agent", tools: byName, route, targets: ["tools", END] }, compile);
  const agent = describeAgent("react", options, tools);
  return new CompiledGraph(
    {
      ...attachToolManifest(plan, tools),
      ...readContextSchema(options.context),
      agent,
      models: createModelAccounting(options, options.llm),
    },
    compile,
  );
}

function indexByName(tools: readonly Tool[]): ReadonlyMap<string, Tool> {
  return new Map(tools.map((tool) => [tool.name, tool]));
}

export function readContextSchema(schema: unknown): Pick<Plan, "contextSchema"> {
  if (schema === undefined) return {};
  if (!isStandardSchema(schema)) throw invalid("context", "must be a Standard Schema, such as z.object({ … })");
  return { contextSchema: schema };
}

export function createChannels<Output>(final: boolean): AgentChannels<Output> {
  const channels: Omit<AgentChannels<Output>, "output"> = {
    messages: createConversationChannel(),
    usage: usageChannel,
  };
  // The channel is ephemeral so that an interrupted run does not return the previous run's output.
  return (final ? { ...channels, output: ephemeral() } : channels) as AgentChannels<Output>;
}

function routeToolCalls(answer: AgentMessage | undefined, used: Usage): typeof END | readonly Send[] {
  const calls = planToolCallTasks(answer, used);
  return calls.length === 0 ? END : calls.map((call) => new Send("tools", call));
}
