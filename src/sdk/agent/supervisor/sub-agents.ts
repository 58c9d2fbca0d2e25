/** Validates a supervisor's sub-agents and creates the hand-off tools that delegate to them. */

import type { Plan } from "../../../engine/graph/execution-plan.ts";
import type { Nestable } from "../../../engine/graph/nodes/node-context.ts";
import { checkNames, invalid } from "../../../errors.ts";
import { checkCount, isObject } from "../../../run/request/field-validators.ts";
import {
  type Approval,
  checkToolName,
  policyNames,
  readPolicies,
  type Tool,
  type ToolPolicies,
} from "../tools/tool.ts";
import { createDelegation, type DelegationOptions, delegationNames } from "./delegation.ts";
import { buildReport, type OutputMode } from "./sub-agent-report.ts";

/** A compiled graph with a channel `messages`: an agent, another supervisor, or a graph of your own. */
export interface SupervisedGraph extends Nestable {
  readonly name: string;
}

/**
 * A graph, an `Agent`, or `{ graph, name, description }`. The description helps the supervisor's model choose an agent,
 * and the name defaults to the graph's name. `runAs` and `child` replace the supervisor's.
 */
export type SupervisedAgent =
  | SupervisedGraph
  | (DelegationOptions & {
      readonly graph: SupervisedGraph;
      readonly name?: string;
      readonly description?: string;
    });

export interface TeamMember {
  readonly name: string;
  readonly graph: SupervisedGraph;
  /** The hand-off tool, named `transfer_to_<name>`. */
  readonly tool: Tool;
}

/** The name and metadata role of the node that calls the supervisor's model. */
export const supervisorRole = "supervisor";
export const reservedNames: readonly string[] = [supervisorRole, "tools"];

const defaultGraphName = "graph";
const maxAgents = 128;
const maxTaskChars = 100_000;

const taskSchema = {
  type: "object",
  properties: {
    task: {
      type: "string",
      description: "What the agent is to do, with all that it has to know for that: it sees nothing else.",
    },
  },
  required: ["task"],
  additionalProperties: false,
} as const;

/** Validates the `agents` option. Throws `InvalidArgument` with the index of an invalid entry. */
export function readTeam(agents: unknown, mode: OutputMode, defaults: DelegationOptions): readonly TeamMember[] {
  if (!Array.isArray(agents) || agents.length === 0) throw invalid("agents", "must be a list of at least one agent");
  checkCount("agents.length", agents.length, 1, maxAgents);
  const members = new Map<string, TeamMember>();
  for (const [index, entry] of agents.entries()) {
    const member = readMember(entry, `agents[${index}]`, mode, defaults);
    const other = [...members.values()].find(
      ({ name, tool }) => name === member.name || tool.name === member.tool.name,
    );
    if (other)
      throw invalid(
        `agents[${index}].name`,
        `another agent is named "${other.name}" already; agent names must be unique`,
      );
    members.set(member.name, member);
  }
  return [...members.values()];
}

function readMember(entry: unknown, field: string, mode: OutputMode, defaults: DelegationOptions): TeamMember {
  const fields: Readonly<Record<string, unknown>> = isObject(entry) ? entry : {};
  const graph = (isGraph(entry) ? entry : fields.graph) as SupervisedGraph;
  if (!isGraph(graph)) throw invalid(field, "must be a compiled graph, an Agent, or { graph, description }");
  const declaredName: unknown = fields.name ?? graph.name;
  const name = declaredName === defaultGraphName ? undefined : declaredName;
  if (typeof name !== "string" || name === "") {
    throw invalid(`${field}.name`, 'is required: compile the graph with a name, or pass { graph, name: "…" }');
  }
  if (reservedNames.includes(name))
    throw invalid(`${field}.name`, `"${name}" is reserved for one of the supervisor's own nodes`);
  const { channels, input } = graph.plan as Plan;
  if (!channels.has("messages") || (input && !input.includes("messages"))) {
    throw invalid(field, `graph "${graph.name}" has no channel "messages" to receive its task`);
  }
  const description: unknown = fields.description ?? `Hands a task to the agent "${name}".`;
  if (typeof description !== "string" || description === "")
    throw invalid(`${field}.description`, "must be a non-empty string");
  const toolName = `transfer_to_${name.replaceAll(/[^A-Za-z0-9_-]/g, "_")}`;
  checkToolName(toolName, `${field}.name`);
  const { runAs = defaults.runAs, child = runAs === "subgraph" ? undefined : defaults.child } = fields;
  const options = { runAs, child } as DelegationOptions;
  const delegation = createDelegation(graph, options, `${field}.`, (output, task) => buildReport(output, task, mode));
  const tool = { name: toolName, description, agent: graph, jsonSchema: taskSchema, read: readTask, ...delegation };
  return { name, graph, tool };
}

function isGraph(value: unknown): value is SupervisedGraph {
  if (typeof value !== "object" || value === null || !("plan" in value)) return false;
  const { plan } = value as { readonly plan: Partial<Plan> | null };
  return plan?.nodes instanceof Map && plan.channels instanceof Map;
}

/** Options for `Agent.asTool`. */
export interface AgentToolOptions extends ToolPolicies, DelegationOptions {
  /** Explains to the calling model what the agent does. */
  readonly description?: string;
  /** Defaults to the agent's name. */
  readonly name?: string;
  /** Whether a task needs approval before the sub-agent starts. */
  readonly approval?: Approval<{ readonly task: string }>;
}

/** Like a hand-off tool, but with policies, and with the agent's structured output as its result if there is one. */
export function createAgentTool(graph: SupervisedGraph, options: AgentToolOptions): Tool {
  checkNames("asTool.", options, { ...policyNames, ...delegationNames, name: true, description: true });
  const { name = graph.name.replaceAll(/[^\w-]/g, "_"), description = `Hands a task to the agent "${graph.name}".` } =
    options;
  checkToolName(name, "asTool.name");
  if (typeof description !== "string" || description === "")
    throw invalid("asTool.description", "must be a non-empty string");
  const delegation = createDelegation(graph, options, "asTool.", (state, task) =>
    isObject(state) && state.output !== undefined ? state.output : buildReport(state, task, "last_message"),
  );
  return {
    ...readPolicies(options, (option) => `asTool.${option}`),
    name,
    description,
    agent: graph,
    jsonSchema: taskSchema,
    read: (input) => ({ task: readTask(input) }),
    ...delegation,
    execute: ({ task }: { task: string }, context) => delegation.execute(task, context),
  };
}

function readTask(input: unknown): string {
  const task = isObject(input) ? input.task : undefined;
  if (typeof task !== "string" || task.trim() === "")
    throw invalid("input.task", "must be a non-empty description of the task");
  if (task.length > maxTaskChars) throw invalid("input.task", `is longer than ${maxTaskChars} characters`);
  return task;
}

/** Throws `InvalidArgument` if supervisors, including this one, are nested deeper than `maxDepth`. */
export function checkDepth(name: string, team: readonly TeamMember[], maxDepth: number): void {
  checkCount("maxDepth", maxDepth, 1, maxSubgraphDepth);
  for (const [index, member] of team.entries()) {
    const path = [name, ...longestSupervisorChain(member.name, member.graph.plan as Plan)];
    if (path.length <= maxDepth) continue;
    const text = `supervisors are nested ${path.length} deep: ${path.join(" > ")}; maxDepth is ${maxDepth}`;
    throw invalid(`agents[${index}]`, text);
  }
}

/** The engine's limit on subgraph nesting. */
const maxSubgraphDepth = 32;

/** Returns the longest chain of nested supervisors. Compiled graphs cannot contain themselves, so this terminates. */
function longestSupervisorChain(name: string, plan: Plan): readonly string[] {
  let longest: readonly string[] = [];
  for (const [inner, { subgraph }] of plan.nodes) {
    const path = subgraph ? longestSupervisorChain(inner, subgraph.plan) : [];
    if (path.length > longest.length) longest = path;
  }
  const supervises = plan.nodes.get(supervisorRole)?.metadata?.role === supervisorRole;
  return supervises ? [name, ...longest] : longest;
}
