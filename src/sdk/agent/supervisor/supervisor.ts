/**
 * The supervisor graph, in which a model delegates tasks to sub-agents and answers from their reports.
 *
 * A sub-agent gets only its task. Sharing the conversation would grow every prompt and prevent parallel delegation, and providers
 * reject messages between a tool call and its result.
 */

import { Send } from "../../../engine/graph/command.ts";
import { defaultMaxSteps, END } from "../../../engine/graph/execution-plan.ts";
import type { NodeContext } from "../../../engine/graph/nodes/node-context.ts";
import type { Channel } from "../../../engine/graph/state/channels.ts";
import { AgentmaticError, checkNames, invalid, type OptionNames } from "../../../errors.ts";
import { checkCount, checkOneOf } from "../../../run/request/field-validators.ts";
import { CompiledGraph } from "../../state-graph/compiled-graph.ts";
import { StateGraph, type StateGraphCompileOptions } from "../../state-graph/state-graph.ts";
import { describeAgent } from "../describe-agent.ts";
import {
  type AgentMessage,
  createConversationChannel,
  getToolCalls,
  listTurnMessages,
  type MessagesUpdate,
} from "../messages.ts";
import type { AgentGraphInput } from "../model-message-types.ts";
import {
  agentOptionHints,
  agentOptionNames,
  type ModelSettings,
  pickCompileOptions,
  readModelSettings,
} from "../model-turn/model-settings.ts";
import { runModelTurn } from "../model-turn/model-turn.ts";
import type { Conversation } from "../model-turn/prepare-step.ts";
import { attachToolManifest } from "../tools/attach-tool-manifest.ts";
import { planToolCallTasks } from "../tools/plan-tool-call-tasks.ts";
import { readToolSet, type ToolSet } from "../tools/read-tool-set.ts";
import { runToolCall, type ToolCall } from "../tools/run-tool-call.ts";
import type { Tool } from "../tools/tool.ts";
import { createModelAccounting } from "../usage/model-accounting.ts";
import { type Usage, usageChannel } from "../usage/token-usage.ts";
import { planAgent } from "./background-tasks.ts";
import { checkDelegation, type DelegationOptions, delegationNames } from "./delegation.ts";
import type { OutputMode } from "./sub-agent-report.ts";
import { checkDepth, readTeam, type SupervisedAgent, supervisorRole, type TeamMember } from "./sub-agents.ts";

/** Options for `createSupervisor`. */
export interface SupervisorOptions extends StateGraphCompileOptions, ModelSettings, DelegationOptions {
  name: string;
  /** The agents to delegate to. Their names must be unique. */
  agents: readonly SupervisedAgent[];
  /** Tools that the supervisor can call directly. */
  tools?: ToolSet;
  /** Whether the supervisor receives a sub-agent's last message (the default) or its full history. */
  outputMode?: OutputMode;
  /**
   * The maximum nesting depth of supervisors, including this one. It also limits recursion when a sub-agent calls this
   * supervisor again, though two levels are always allowed. Default 3.
   */
  maxDepth?: number;
  /** The maximum rounds of delegation or tool calls in one turn. Default 10. */
  maxRounds?: number;
  /** The maximum supersteps per run. Each round takes two. Defaults to enough for `maxRounds`. */
  maxSteps?: number;
}

/** A supervisor's state: its conversation, with sub-agent reports as tool results, and the usage of all agents. */
export type SupervisorChannels = {
  readonly messages: Channel<readonly AgentMessage[], MessagesUpdate>;
  readonly usage: Channel<Usage, Usage>;
};

const optionNames: OptionNames<SupervisorOptions> = {
  ...agentOptionNames,
  ...delegationNames,
  agents: true,
  tools: true,
  outputMode: true,
  maxDepth: true,
  maxRounds: true,
};
const defaultMaxDepth = 3;
const defaultMaxRounds = 10;
const maxAllowedRounds = 10_000;

/**
 * Creates a supervisor that delegates to other agents. The graph has a `supervisor` node that calls the model, one node
 * per agent, and a `tools` node. The model delegates by calling `transfer_to_<agent>`, and the tasks of one response
 * run in parallel.
 *
 * Each agent runs as a subgraph: it resumes from its own checkpoint after a crash, its interrupts reach the caller, and
 * its usage counts toward the run's budget. If an agent fails or does not exist, the model receives the error.
 * Set `runAs`, here or on one agent, to use other workers.
 *
 * @throws `InvalidArgument` if an option is invalid.
 * @example
 * ```ts
 * const team = createSupervisor({
 *   name: "editor",
 *   llm: model,
 *   agents: [{ graph: researcher, description: "Finds facts." }, writer],
 * });
 * const app = createApp({ graphs: { team } });
 * ```
 */
export function createSupervisor(
  options: SupervisorOptions,
): CompiledGraph<SupervisorChannels, AgentGraphInput<SupervisorChannels>> {
  checkNames("", options, optionNames, { ...agentOptionHints, supervisorName: "name" });
  const { agents, tools: rawTools = [], outputMode = "last_message", maxDepth = defaultMaxDepth } = options;
  const { maxRounds = defaultMaxRounds, budget } = options;
  const compile = pickCompileOptions(options);
  const { name } = compile;
  if (typeof name !== "string" || name === "") throw invalid("name", "must be a non-empty string");
  checkOneOf("outputMode", outputMode, ["last_message", "full_history"]);
  checkCount("maxRounds", maxRounds, 1, maxAllowedRounds);
  const { maxSteps = Math.max(defaultMaxSteps, 2 * maxRounds + 5) } = compile;
  checkDelegation(options, "");
  const team = readTeam(agents, outputMode, options);
  checkDepth(name, team, maxDepth);
  const tools = [...team.map(({ tool }) => tool), ...checkSupervisorTools(rawTools, team)];
  const byName = new Map(tools.map((tool) => [tool.name, tool]));
  const { turn, policies } = readModelSettings(options, tools);
  const names = team.map((member) => member.name);
  const createGraph = () => {
    const graph = new StateGraph<SupervisorChannels>({
      messages: createConversationChannel(),
      usage: usageChannel,
    });
    graph
      .addNode(supervisorRole, (state, context) => runModelTurn(turn, state, context), {
        ...policies,
        metadata: { role: supervisorRole },
      })
      .addNode<ToolCall>("tools", (call, context) => runToolCall(byName, call, context, budget))
      .addEdge("tools", supervisorRole);
    for (const { name: node, graph: agent } of team) {
      const work = (call: ToolCall, context: NodeContext) => {
        const refusal = call.refusal ?? detectDelegationCycle(context.ns, names, maxDepth);
        return runToolCall(byName, refusal === undefined ? call : { ...call, refusal }, context, budget);
      };
      graph.addNode<ToolCall>(node, work, { subgraphs: [agent] }).addEdge(node, supervisorRole);
    }
    return graph;
  };
  const route = ({ messages, usage }: Conversation) => routeAssignments(name, team, maxRounds, messages, usage);
  const model = { name: supervisorRole, tools: byName, route, targets: ["tools", END, ...names] };
  const plan = planAgent(createGraph, model, { ...compile, maxSteps });
  return new CompiledGraph(
    {
      ...attachToolManifest(plan, tools),
      agent: describeAgent("supervisor", options, tools),
      models: createModelAccounting(options, options.llm),
    },
    compile,
  );
}

function checkSupervisorTools(rawTools: unknown, team: readonly TeamMember[]): readonly Tool[] {
  const tools = readToolSet(rawTools, "tools");
  tools.forEach(({ name }, index) => {
    const member = team.find(({ tool }) => tool.name === name);
    if (member)
      throw invalid(`tools[${index}].name`, `"${name}" is reserved for the hand-off tool of agent "${member.name}"`);
  });
  return tools;
}

function routeAssignments(
  name: string,
  team: readonly TeamMember[],
  maxRounds: number,
  messages: readonly AgentMessage[],
  used: Usage,
): typeof END | readonly Send[] {
  const calls = planToolCallTasks(messages.at(-1), used);
  if (calls.length === 0) return END;
  const rounds = countRounds(messages);
  // Allow one extra round, in which the model learns of the limit and can still give a final answer.
  if (rounds > maxRounds + 1) {
    const text = `supervisor "${name}" delegated for ${rounds} rounds without a final answer; maxRounds is ${maxRounds}`;
    throw new AgentmaticError("StepLimit", text, { details: { maxRounds } });
  }
  const roundLimitMessage =
    rounds > maxRounds
      ? `The limit of ${maxRounds} rounds of tool calls (maxRounds) is reached. Answer with what you have.`
      : "";
  const busy = new Set<TeamMember>();
  return calls.map((call) => {
    const member = team.find(({ tool }) => tool.name === call.toolName);
    const refusal = roundLimitMessage || call.refusal || (member ? reserveStatefulAgent(member, busy) : "");
    return new Send(member?.name ?? "tools", refusal === "" ? call : { ...call, refusal });
  });
}

/** Counts the turn's responses with tool calls. A steering message adds no rounds, because the run's `maxSteps` has no room for them. */
function countRounds(messages: readonly AgentMessage[]): number {
  return listTurnMessages(messages).filter((message) => getToolCalls(message).length > 0).length;
}

/**
 * Marks a stateful agent as busy, or returns an error message if it already is. Such an agent has a single checkpoint
 * history, so concurrent tasks would overwrite each other.
 */
function reserveStatefulAgent(member: TeamMember, busy: Set<TeamMember>): string {
  if (member.graph.subgraphState !== "thread") return "";
  if (busy.has(member))
    return `"${member.name}" is stateful and takes one task at a time. Send this task again after it has answered.`;
  busy.add(member);
  return "";
}

/**
 * Returns an error message if the namespace, which lists the calling nodes, shows that this supervisor recursed too
 * deeply.
 */
function detectDelegationCycle(ns: string, names: readonly string[], maxDepth: number): string | undefined {
  const callers = ns.split("|").map((segment) => segment.slice(0, segment.indexOf(":")));
  // A single match may be a coincidence, because a parent graph can have a node with the same name.
  if (callers.filter((caller) => names.includes(caller)).length < Math.max(2, maxDepth)) return undefined;
  return `Delegation is circular (${callers.join(" > ")}), and maxDepth is ${maxDepth}. Do this task yourself.`;
}
