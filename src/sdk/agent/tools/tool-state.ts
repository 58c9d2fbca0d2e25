/**
 * The values that an agent's tools share. A tool's writes are stored with its result, so a recovery that skips the tool still has them.
 *
 * Each write has a higher version than the value that it replaces. Stored writes can thus be merged in any order, and more than once.
 */
import type { TaskContext } from "../../../engine/calls/task-context.ts";
import { currentContextOrNone, type NodeContext } from "../../../engine/graph/nodes/node-context.ts";
import type { StepCalls } from "../../../engine/scope/step-calls.ts";
import type { TaskAttempt } from "../../../engine/scope/task-attempt.ts";
import { AgentmaticError, invalid } from "../../../errors.ts";
import { copyData } from "../../../util/copy-data.ts";
import { readProperty } from "../../../util/read-property.ts";
import type { AgentMessage, ToolStateWrite } from "../messages.ts";

/**
 * Values that an agent's tools share, and that survive a crash. Other calls see a write at once, and it is stored with the result or
 * error of the call that made it. It lasts as long as the agent's thread, or in a turn or `durableCall`, as the function that makes the call.
 */
export interface ToolState {
  /** Returns a copy of the value, or `undefined`. */
  get<Value = unknown>(key: string): Value | undefined;
  /**
   * Replaces a value. `undefined` deletes it.
   *
   * @throws `StateNotSerializable` if the value is not data, and `FailedPrecondition` in a task or after the tool has returned.
   */
  set(key: string, value: unknown): void;
  /** Returns the keys that have a value, sorted. */
  keys(): string[];
}

type Writes = Map<string, ToolStateWrite>;

/** What the tools of a superstep see, by the ID of the node that they belong to. The nodes of an agent share one entry. */
const currentValues: WeakMap<StepCalls, Map<string, Writes>> = new WeakMap();
/** The writes of each function, including those of the tool calls whose results it has got. */
const writesByAttempt: WeakMap<TaskAttempt, Writes> = new WeakMap();
const runningTools: WeakSet<TaskAttempt> = new WeakSet();

/** The state as one tool call sees it. */
export class ToolCallState implements ToolState {
  readonly #attempt: TaskAttempt;

  constructor(context: NodeContext) {
    this.#attempt = attemptOf(context);
    runningTools.add(this.#attempt);
  }

  get<Value>(key: string): Value | undefined {
    return copyData(loadValues(this.#attempt).get(key)?.value) as Value | undefined;
  }

  set(key: string, value: unknown): void {
    if (typeof key !== "string") throw invalid("state.set: key", "must be a string");
    const [writer, values] = [this.#findWriter(), loadValues(this.#attempt)];
    const version = (values.get(key)?.version ?? 0) + 1;
    const write = { key, version, value: writer.options.calls.copyAsStored(value, `state.${key}`) };
    values.set(key, write);
    writesOf(writer).set(key, write);
  }

  keys(): string[] {
    return listEntries(loadValues(this.#attempt)).map(([key]) => key);
  }

  /** Refuses further writes, and returns the field to store with the call's result. */
  close(): Pick<AgentMessage, "toolState"> {
    runningTools.delete(this.#attempt);
    return listStateWrites(this.#attempt.context);
  }

  /** Returns the call whose result stores a write. With `recordsInTools`, that may be the tool of a sub-agent. */
  #findWriter(): TaskAttempt {
    const own = this.#attempt;
    const current = attemptOf(currentContextOrNone() ?? own.context);
    const writer = isWithin(current, own) ? current : own;
    if (runningTools.has(writer) && writer.options.calls === own.options.calls) return writer;
    const text =
      "state.set: was called in a task, in a subgraph or after its tool had returned, so a recovery would lose the value. Return the value to the tool, and set it there.";
    throw new AgentmaticError("FailedPrecondition", text, { details: { reason: "state-outside-tool" } });
  }
}

/**
 * Returns what tools have written to their `state`. Pass an agent's `messages`, or the `ctx` of the turn, workflow or node that has
 * made the model calls. That `ctx` has the writes of the tool calls that have returned so far.
 *
 * @example
 * ```ts
 * const { messages } = await agent.invoke("Write the report.");
 * const report = readToolState(messages)["report.md"];
 * ```
 */
export function readToolState(source: readonly AgentMessage[] | Pick<NodeContext, "task">): Record<string, unknown> {
  const isContext = readProperty(source, "taskAttempt") !== undefined;
  if (!isContext && !Array.isArray(source))
    throw invalid("readToolState", "takes an agent's messages, or the ctx of a turn, workflow or node");
  const attempt = isContext ? attemptOf(source as NodeContext) : undefined;
  const values = mergeMessages(attempt ? readConversation(attempt) : (source as readonly AgentMessage[]));
  if (attempt) merge(values, [...writesOf(attempt).values()]);
  return copyData(Object.fromEntries(listEntries(values)));
}

/** Records that a function has got a tool's result with these writes. */
export function receiveStateWrites(context: NodeContext, writes: readonly ToolStateWrite[] | undefined): void {
  if (writes) merge(writesOf(attemptOf(context)), writes);
}

/** Returns the field that stores the writes which a function has made or received. */
export function listStateWrites(context: NodeContext): Pick<AgentMessage, "toolState"> {
  const writes = writesByAttempt.get(attemptOf(context));
  return writes?.size ? { toolState: [...writes.values()] } : {};
}

/** A call that starts again must see the stored writes of those that ran beside it, although no replay may have reached them yet. */
function loadValues(attempt: TaskAttempt): Writes {
  const { calls, location } = attempt.options;
  const prefix = location.plan.agent ? "" : `${attempt.root.taskId}/`;
  const byNode = currentValues.get(calls) ?? new Map<string, Writes>();
  if (byNode.has(prefix)) return byNode.get(prefix)!;
  const values = mergeMessages(readConversation(attempt));
  for (const stored of calls.readEarlierResults(prefix)) merge(values, findStoredWrites(stored));
  currentValues.set(calls, byNode.set(prefix, values));
  return values;
}

/** Reads the result of the builder's `tools` node, or a tool's task, which a turn wraps once more. */
function findStoredWrites(stored: unknown): unknown {
  const read = (...path: string[]) => path.reduce(readProperty, stored);
  if (Array.isArray(stored)) return read("0", "0", "1", "toolState");
  if (!String(read("name")).startsWith("tool ")) return undefined;
  return read("result", "value", "toolState") ?? read("result", "value", "value", "toolState");
}

function readConversation({ root: { options } }: TaskAttempt): readonly AgentMessage[] {
  return ((options.location.plan.agent && options.state?.messages) || []) as readonly AgentMessage[];
}

function mergeMessages(messages: readonly AgentMessage[]): Writes {
  const values: Writes = new Map();
  for (const { role, toolState } of messages) if (role === "tool") merge(values, toolState);
  return values;
}

function merge(values: Writes, writes: unknown): void {
  if (!Array.isArray(writes)) return;
  for (const write of writes as readonly ToolStateWrite[])
    if (typeof write?.key === "string" && write.version > (values.get(write.key)?.version ?? 0))
      values.set(write.key, write);
}

function listEntries(values: Writes): [string, unknown][] {
  const keys = [...values.keys()].filter((key) => values.get(key)!.value !== undefined);
  return keys.sort().map((key) => [key, values.get(key)!.value]);
}

function writesOf(attempt: TaskAttempt): Writes {
  if (!writesByAttempt.has(attempt)) writesByAttempt.set(attempt, new Map());
  return writesByAttempt.get(attempt)!;
}

/** The attempts of a tool with a retry policy count as one. */
function attemptOf(context: NodeContext): TaskAttempt {
  const { taskAttempt } = context as TaskContext;
  return taskAttempt.options.whole ?? taskAttempt;
}

function isWithin(attempt: TaskAttempt | undefined, outer: TaskAttempt): boolean {
  return attempt !== undefined && (attempt === outer || isWithin(attempt.outer, outer));
}
