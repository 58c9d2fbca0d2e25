/** Validates channel updates against their schemas and assigns message IDs before the updates reach the state. */
import { AgentmaticError } from "../../errors.ts";
import { isOverwrite, type OverwriteValue, plainUpdate } from "../../graph/command.ts";
import type { Plan } from "../../graph/execution-plan.ts";
import { checkUpdate, type StandardSchema } from "../../graph/standard-schema.ts";
import { fillMissingIds, hasMissingIds, isMessagesChannel } from "../../graph/state/messages-channel.ts";
import { isObject } from "../../run/request/field-validators.ts";
import type { TaskResult } from "./plan-and-apply-superstep.ts";

type Updates = TaskResult["updates"];

/**
 * Validates an input against the graph's schemas. Throws `InvalidArgument` with the path, such as
 * `input.messages[3].content`.
 */
export function validateInput(plan: Plan, updates: Updates): Updates | Promise<Updates> {
  return plan.inputSchema
    ? validateWithInputSchema(plan, plan.inputSchema, updates)
    : validateChannelUpdates(plan, updates, "input");
}

async function validateWithInputSchema(plan: Plan, schema: StandardSchema, updates: Updates): Promise<Updates> {
  const parsed = await checkUpdate(schema, Object.fromEntries(updates), "input");
  const channelUpdates = isObject(parsed)
    ? Object.entries(parsed).filter(([name]) => plan.channels.has(name))
    : updates;
  return await validateChannelUpdates(plan, channelUpdates, "input");
}

/**
 * Validates a caller's updates against the channel schemas. Throws `InvalidArgument` with a path that starts with
 * `field`.
 */
export function validateChannelUpdates(plan: Plan, updates: Updates, field: string): Updates | Promise<Updates> {
  const plain = updates.map(([name, value]) => [name, normalizeUpdate(plan, field, name, value)] as const);
  return hasSchema(plan, plain) ? validateWithChannelSchemas(plan, plain, field) : plain;
}

async function validateWithChannelSchemas(plan: Plan, updates: Updates, field: string): Promise<Updates> {
  const checked: [string, unknown][] = [];
  for (const [name, update] of updates) {
    const check = (schema: StandardSchema, value: unknown) => checkUpdate(schema, value, `${field}.${name}`);
    checked.push([name, await validateUpdate(plan, name, update, check)]);
  }
  return checked;
}

/** Runs `check` with the channel's update schema, or with its value schema if the update is an `Overwrite`. */
export function validateUpdate(
  plan: Plan,
  name: string,
  update: unknown,
  check: (schema: StandardSchema, value: unknown) => unknown,
): unknown {
  const { schema, valueSchema } = plan.channels.get(name) ?? {};
  if (!isOverwrite(update)) return schema ? check(schema, update) : update;
  return valueSchema ? toOverwrite(check(valueSchema, update.__overwrite__)) : update;
}

async function toOverwrite(value: unknown): Promise<OverwriteValue> {
  return { __overwrite__: await value };
}

/** Whether any of the updated channels has a schema. */
export function hasSchema({ channels }: Plan, updates: Updates): boolean {
  for (const [name] of updates) if (channels.get(name)?.schema) return true;
  return false;
}

/**
 * Converts an update to the form that its channel accepts. For a channel without a reducer, an `Overwrite` is
 * unwrapped.
 */
export function normalizeUpdate(plan: Plan, writer: string, name: string, value: unknown): unknown {
  const update = plainUpdate(value);
  if (!isOverwrite(update)) return update;
  const kind = plan.channels.get(name)?.kind;
  if (kind === "topic" || kind === "barrier") {
    const text = `graph "${plan.name}", node "${writer}": cannot use Overwrite on "${name}", a ${kind} channel; write the items to add instead`;
    throw new AgentmaticError("InvalidGraph", text, { details: { channel: name, node: writer } });
  }
  const replacement = update.__overwrite__;
  return kind === "reduce" ? { __overwrite__: replacement } : replacement;
}

/**
 * Escapes a subgraph's output value, so that data shaped like an `Overwrite` (model output, for example) is not treated
 * as one.
 */
export function escapeOverwrite(plan: Plan, writer: string, name: string, value: unknown): unknown {
  if (!isOverwrite(value)) return value;
  if (plan.channels.get(name)?.kind !== "reduce") return { __overwrite__: value };
  const text = `graph "${plan.name}", node "${writer}": the subgraph's value for "${name}" would be mistaken for an overwrite; remove or nest its "__overwrite__" key`;
  throw new AgentmaticError("InvalidArgument", text);
}

/** Selects the channels of the parent's state that a subgraph accepts as input. */
export function selectSubgraphInput(plan: Plan, state: Record<string, unknown>): Record<string, unknown> {
  const known = plan.input ? new Set(plan.input) : plan.channels;
  return Object.fromEntries(Object.entries(state).filter(([name]) => known.has(name)));
}

/** Gives each message without an ID one derived from `writer`, so that a rerun produces the same IDs. */
export function assignMessageIds(plan: Plan, result: TaskResult, writer: string): TaskResult {
  for (const [name, value] of result.updates) {
    if (typeof value !== "object") continue;
    if (isMessagesChannel(plan.channels.get(name)) && hasMissingIds(isOverwrite(value) ? value.__overwrite__ : value))
      return addMissingIds(plan, result, writer);
  }
  return result;
}

function addMissingIds(plan: Plan, result: TaskResult, writer: string): TaskResult {
  let count = 0;
  const next = () => `${writer}/${count++}`;
  const updates = result.updates.map(([name, value]): [string, unknown] => {
    if (!isMessagesChannel(plan.channels.get(name))) return [name, value];
    return [
      name,
      isOverwrite(value) ? { __overwrite__: fillMissingIds(value.__overwrite__, next) } : fillMissingIds(value, next),
    ];
  });
  return { ...result, updates };
}
