/** Runs one task: calls the node, validates its return value and evaluates its conditional edges. */

import type { SendTask } from "../../checkpoint/checkpoint-body.ts";
import { AgentmaticError } from "../../errors.ts";
import { Command, isCommand, isSend } from "../../graph/command.ts";
import type { Plan, PlanNode } from "../../graph/execution-plan.ts";
import { asyncContext, isGraphInterrupt, type NodeContext } from "../../graph/nodes/node-context.ts";
import { checkUpdate, type StandardSchema } from "../../graph/standard-schema.ts";
import { toReadableError } from "../../policy/error-classification.ts";
import { isObject, isPlainObject } from "../../run/request/field-validators.ts";
import { InvalidResumeValue, mergeChildInterrupts } from "../interrupts/resume-validation.ts";
import { unknownChannelError } from "../state/apply-channel-writes.ts";
import type { Snapshot } from "../state/in-memory-snapshot.ts";
import {
  emptyResult,
  previewUpdates,
  type Task,
  type TaskOutcome,
  type TaskResult,
} from "../state/plan-and-apply-superstep.ts";
import {
  assignMessageIds,
  escapeOverwrite,
  hasSchema,
  normalizeUpdate,
  selectSubgraphInput,
  validateUpdate,
} from "../state/validate-updates.ts";
import { isControlFlowSignal, ParentCommand, wrapNodeError } from "./classify-and-wrap-errors.ts";
import { isNodeTarget, resolveBranchTarget, validateSend } from "./routing-targets.ts";
import type { TaskAttempt } from "./task-attempt.ts";

type UserFunction = (state: unknown, context: NodeContext) => unknown;
type Outcome = Pick<TaskOutcome, "result" | "preview">;

/** Runs a task's node and conditional edges once. Errors become `NodeFailed`; interrupts pass through unchanged. */
export async function runTask(plan: Plan, snapshot: Snapshot, task: Task, attempt: TaskAttempt): Promise<Outcome> {
  const returned = await callNode(plan, snapshot, task, attempt);
  return await resolveOutcome(plan, snapshot, task.node, returned, attempt);
}

/** Calls the node and parses its return value, without validating the updates or evaluating edges. */
export async function callNode(plan: Plan, snapshot: Snapshot, task: Task, attempt: TaskAttempt): Promise<TaskResult> {
  const { node } = task;
  const raw = getTaskInput(snapshot, task);
  const input = node.inputSchema ? await checkInput(plan, node, raw) : raw;
  const run =
    node.subgraph && !node.subgraph.called ? subgraphAsFunction(plan, node, attempt) : (node.run as UserFunction);
  attempt.input = input;
  return parseNodeReturn(plan, node.name, await callUserCode(plan, node.name, run, input, attempt));
}

/** Assigns message IDs to a node's result, validates it and evaluates the node's conditional edges. */
export async function resolveOutcome(
  plan: Plan,
  snapshot: Snapshot,
  node: PlanNode,
  returned: TaskResult,
  attempt: TaskAttempt,
): Promise<Outcome> {
  const result = await validateResult(plan, node.name, assignMessageIds(plan, returned, attempt.taskId));
  return await evaluateBranches(plan, snapshot, node, attempt, result);
}

/** Builds the outcome for an error handler's return value. The node's edges are not followed. */
export async function resolveHandlerOutcome(plan: Plan, { node, id }: Task, returned: unknown): Promise<Outcome> {
  const result = await validateResult(
    plan,
    node.name,
    assignMessageIds(plan, parseNodeReturn(plan, node.name, returned), id),
  );
  return { result: { ...result, handled: true } };
}

/** Evaluates the conditional edges of START on the state with the input applied. */
export async function runEntryEdges(
  plan: Plan,
  snapshot: Snapshot,
  entry: PlanNode,
  updates: TaskResult["updates"],
  attempt: TaskAttempt,
): Promise<TaskResult> {
  return (await evaluateBranches(plan, snapshot, entry, attempt, { ...emptyResult, updates })).result;
}

/**
 * Returns a task's input: its `Send` argument, or a shallow copy of the state so that assignments do not affect other
 * tasks.
 */
export function getTaskInput({ values }: Snapshot, { send, node }: Task): unknown {
  if (send) return send.args;
  if (!node.input) return { ...values };
  return Object.fromEntries(
    node.input.filter((name) => Object.hasOwn(values, name)).map((name) => [name, values[name]]),
  );
}

/** Calls user code within the task's async context and wraps its errors with `wrapNodeError`. */
export async function callUserCode(
  plan: Plan,
  node: string,
  run: UserFunction,
  input: unknown,
  attempt: TaskAttempt,
): Promise<unknown> {
  const { context } = attempt;
  const scope = asyncContext();
  try {
    return await (scope ? scope.run(context, () => run(input, context)) : run(input, context));
  } catch (thrown) {
    return await handleThrown(plan, node, thrown, attempt);
  }
}

async function handleThrown(plan: Plan, node: string, raw: unknown, attempt: TaskAttempt): Promise<unknown> {
  const thrown = toReadableError(raw);
  if (isGraphInterrupt(thrown) || thrown instanceof InvalidResumeValue) {
    throw await mergeChildInterrupts(thrown, attempt.children);
  }
  // A subgraph's Command for its parent is treated as this node's return value.
  if (thrown instanceof ParentCommand) return new Command(thrown.fields);
  if (isControlFlowSignal(thrown)) throw thrown;
  if (attempt.children) await attempt.failures.retract(raw);
  throw wrapNodeError(plan, node, thrown);
}

function subgraphAsFunction(plan: Plan, node: PlanNode, attempt: TaskAttempt): UserFunction {
  const { plan: nested, state } = node.subgraph!;
  // An entrypoint used as a node receives the whole state and returns an ordinary node update.
  if (nested.functional) return (input) => attempt.runSubgraph(nested, state, input);
  return async (input) => {
    const raw = isObject(input) ? selectSubgraphInput(nested, input) : input;
    const values = (await attempt.runSubgraph(nested, state, raw)) as Record<string, unknown>;
    // Channels that the parent lacks stay private to the subgraph.
    const known = Object.entries(values).filter(([name]) => plan.channels.has(name));
    return Object.fromEntries(known.map(([name, value]) => [name, escapeOverwrite(plan, node.name, name, value)]));
  };
}

async function checkInput(plan: Plan, node: PlanNode, input: unknown): Promise<unknown> {
  try {
    return await checkUpdate(node.inputSchema!, input, `graph "${plan.name}", node "${node.name}": input`);
  } catch (thrown) {
    const { code, message, details, cause } = AgentmaticError.from(thrown);
    throw new AgentmaticError(code, message, { cause, details: { ...details, node: node.name } });
  }
}

/** Evaluates the node's conditional edges in order, on the state with the node's updates applied. */
async function evaluateBranches(
  plan: Plan,
  from: Snapshot,
  node: PlanNode,
  attempt: TaskAttempt,
  result: TaskResult,
): Promise<Outcome> {
  if (node.branches.length === 0) return { result };
  const preview = previewUpdates(plan, from, node.name, result.updates);
  const goto = [...result.goto];
  const sends = [...result.sends];
  for (const branch of node.branches) {
    const targets = await callUserCode(plan, node.name, branch.path as UserFunction, { ...preview.values }, attempt);
    for (const target of Array.isArray(targets) ? targets : [targets]) {
      if (isSend(target)) sends.push(validateSend(plan, node.name, target));
      else {
        const name = resolveBranchTarget(plan, node.name, branch, target);
        if (isNodeTarget(plan, node.name, name)) goto.push(name);
      }
    }
  }
  return { result: { updates: result.updates, goto, sends }, preview };
}

/** Parses a node's return value. Throws `ParentCommand` for a Command addressed to the parent graph. */
export function parseNodeReturn(plan: Plan, node: string, returned: unknown): TaskResult {
  if (returned === undefined || returned === null) return emptyResult;
  if (!Array.isArray(returned)) return parseReturnItem(plan, node, returned);
  const parts = returned.map((part) => parseReturnItem(plan, node, part));
  return {
    updates: parts.flatMap(({ updates }) => updates),
    goto: parts.flatMap(({ goto }) => goto),
    sends: parts.flatMap(({ sends }) => sends),
  };
}

function parseReturnItem(plan: Plan, node: string, part: unknown): TaskResult {
  if (part === undefined || part === null) return emptyResult;
  if (isPlainObject(part) || !(isSend(part) || isCommand(part)))
    return { updates: parseUpdates(plan, node, part), goto: emptyResult.goto, sends: emptyResult.sends };
  if (isSend(part)) return { ...emptyResult, sends: [validateSend(plan, node, part)] };
  const { graph, update } = part;
  if (graph !== undefined) throw new ParentCommand(part);
  const updates = update === undefined || update === null ? emptyResult.updates : parseUpdates(plan, node, update);
  const goto: string[] = [];
  const sends: SendTask[] = [];
  for (const target of part.goto) {
    if (isSend(target)) sends.push(validateSend(plan, node, target));
    else if (isNodeTarget(plan, node, target)) goto.push(target);
  }
  return { updates, goto, sends };
}

function parseUpdates(plan: Plan, node: string, update: unknown): TaskResult["updates"] {
  // As in LangGraph.js, a Command's update may be a list of [channel, value] pairs.
  const pairs = Array.isArray(update) && update.every(isPair) ? update : undefined;
  if (!pairs && !isPlainObject(update)) {
    const what = Array.isArray(update) ? "a list" : describeType(update);
    const message = `graph "${plan.name}", node "${node}": returned ${what}; it must return an object of channels, a Command or nothing`;
    throw new AgentmaticError("NodeFailed", message, { details: { node } });
  }
  return (pairs ?? Object.entries(update as object)).map(([channel, value]) => {
    if (!plan.channels.has(channel)) throw unknownChannelError(plan, node, channel);
    return [channel, normalizeUpdate(plan, node, channel, value)];
  });
}

function isPair(value: unknown): value is [string, unknown] {
  return Array.isArray(value) && value.length === 2 && typeof value[0] === "string";
}

/** Describes only the type, because the value may contain user data. */
function describeType(value: unknown): string {
  if (!isObject(value)) return value === null ? "null" : `a ${typeof value}`;
  const { constructor: type } = value as { constructor?: { name?: unknown } };
  return typeof type?.name === "string" && type.name !== "" ? `a ${type.name}` : "an object";
}

async function validateResult(plan: Plan, node: string, result: TaskResult): Promise<TaskResult> {
  if (!hasSchema(plan, result.updates)) return result;
  const updates: [string, unknown][] = [];
  for (const [channel, value] of result.updates) {
    const check = (schema: StandardSchema, update: unknown) => validateWrite(plan, node, channel, schema, update);
    updates.push([channel, await validateUpdate(plan, channel, value, check)]);
  }
  return { ...result, updates };
}

async function validateWrite(
  plan: Plan,
  node: string,
  channel: string,
  schema: StandardSchema,
  value: unknown,
): Promise<unknown> {
  try {
    return await checkUpdate(schema, value, `graph "${plan.name}", node "${node}": ${channel}`);
  } catch (thrown) {
    const error = AgentmaticError.from(thrown);
    const details = { ...error.details, node, channel };
    throw new AgentmaticError("NodeFailed", error.message, { cause: thrown, details });
  }
}
