/** Pure functions that plan a superstep's tasks and apply their results to the state. */

import type { SendTask } from "../../checkpoint/checkpoint-body.ts";
import { compareCodePoints } from "../../checkpoint/code-point-order.ts";
import { AgentmaticError, invalid } from "../../errors.ts";
import { type Plan, type PlanNode, START } from "../../graph/execution-plan.ts";
import { StateWriter } from "./apply-channel-writes.ts";
import { formatCheckpointId, type Snapshot } from "./in-memory-snapshot.ts";

export interface Task {
  readonly id: string;
  readonly node: PlanNode;
  /** The sort key for a superstep's writes, compared by code point: nodes by name, then `Send` tasks by position. */
  readonly path: string;
  /** The `Send` that created this task, if any. */
  readonly send?: SendTask;
  /** The task's position among the superstep's `Send` tasks. */
  readonly index?: number;
  /** Whether this task runs the node's error handler. */
  readonly isErrorHandler?: boolean;
}

/** A task's channel updates and routing, in their stored form. */
export interface TaskResult {
  readonly updates: readonly (readonly [channel: string, value: unknown])[];
  readonly goto: readonly string[];
  readonly sends: readonly SendTask[];
  /** Whether an error handler produced the result, in which case the node's edges are not followed. */
  readonly handled?: boolean;
  /** Writes that another version made to channels which this one does not have. */
  readonly held?: Snapshot["held"];
}

export interface TaskOutcome {
  readonly task: Pick<Task, "node" | "path">;
  readonly result: TaskResult;
  /** The state with only this task's writes applied, if it was already computed for conditional edges. */
  readonly preview?: StateWriter;
}

export const emptyResult: TaskResult = { updates: [], goto: [], sends: [] };

/** Returns a snapshot's scheduled tasks in path order. The same snapshot yields the same IDs on every worker (P10). */
export function planTasks(plan: Plan, snapshot: Snapshot, ns: string): Task[] {
  const { next, sends } = snapshot;
  if (sends.length + next.length > plan.fanOutMax) {
    const text = `graph "${plan.name}": a superstep of ${sends.length + next.length} tasks exceeds the limit of ${plan.fanOutMax}; send fewer tasks or raise fanOutMax`;
    throw new AgentmaticError("ResourceExhausted", text);
  }
  const prefix = ns === "" ? snapshot.checkpointId : `${snapshot.checkpointId}|${ns}`;
  const tasks = new Array<Task>(next.length + sends.length);
  for (let index = 0; index < next.length; index++) {
    const node = requireNode(plan, next[index]!);
    tasks[index] = { id: prefix + node.idEnd, node, path: node.path };
  }
  for (let index = 0; index < sends.length; index++) {
    const send = sends[index]!;
    const id = `${prefix}|${send.node}#${index}`;
    const { timeout } = send;
    const node = timeout ? { ...requireNode(plan, send.node), timeout } : requireNode(plan, send.node);
    tasks[next.length + index] = { id, node, path: sendTaskPath(index), send, index };
  }
  return tasks;
}

/** Precomputed, because most supersteps have few `Send` tasks. */
const cachedSendPaths: readonly string[] = Array.from({ length: 16 }, (_, index) => formatSendPath(index));

export function sendTaskPath(index: number): string {
  return cachedSendPaths[index] ?? formatSendPath(index);
}

function formatSendPath(index: number): string {
  return `1|${String(index).padStart(5, "0")}`;
}

export interface StateTransition {
  readonly snapshot: Snapshot;
  /** The channels whose value changed. May contain duplicates. */
  readonly changed: readonly string[];
}

/**
 * Applies a superstep's results in path order, then the optional state update `edit`, and schedules the next tasks.
 * Throws `InvalidGraph` if two tasks wrote the same last-value channel.
 */
export function applySuperstep(
  plan: Plan,
  from: Snapshot,
  outcomes: readonly TaskOutcome[],
  runId: string,
  edit?: TaskOutcome,
): StateTransition {
  const preview = outcomes.length === 1 ? outcomes[0]!.preview : undefined;
  const state = preview ?? new StateWriter(plan, from.values);
  const scheduler = new TaskScheduler(plan, from);
  let { held } = from;
  for (const { task, result } of sortByPath(outcomes)) {
    if (!preview) for (const [channel, value] of result.updates) state.write(task.node.name, channel, value);
    if (result.held) held = [...(held ?? []), ...result.held];
    scheduler.addSuccessors(task.node, result);
  }
  if (edit) {
    state.nextGroup();
    for (const [channel, value] of edit.result.updates) state.write(edit.task.node.name, channel, value);
    scheduler.addSuccessors(edit.task.node, edit.result);
  }
  const { values, changed } = state.end();
  const snapshot = scheduler.snapshot(formatCheckpointId(runId, from.step + 1), from.step + 1, values);
  return { snapshot: held ? { ...snapshot, held } : snapshot, changed };
}

/**
 * Applies a new input to the thread's state. As in LangGraph.js, previously scheduled tasks are dropped. The writes of
 * `finished` tasks are applied first, but their edges are not followed.
 */
export function applyInput(
  plan: Plan,
  from: Snapshot,
  outcome: TaskResult,
  runId: string,
  finished: readonly TaskOutcome[] = [],
): StateTransition {
  if (finished.length > 0) {
    const written = finished.map(({ task, result }) => ({
      task,
      result: { ...emptyResult, updates: result.updates, held: result.held, handled: true },
    }));
    return applySuperstep(plan, from, written, runId, { task: { node: plan.entry, path: "" }, result: outcome });
  }
  return applySuperstep(plan, from, [{ task: { node: plan.entry, path: "" }, result: outcome }], runId);
}

/** Throws `InvalidArgument` naming the field unless the input is an object of the graph's channels. */
export function inputUpdates(plan: Plan, input: unknown): TaskResult["updates"] {
  if (plan.functional) return [[START, input]];
  if (typeof input !== "object" || input === null || Array.isArray(input)) {
    throw invalid("input", `must be an object whose keys are channels of graph "${plan.name}"`);
  }
  const updates = Object.entries(input);
  for (const [name] of updates) {
    if (!plan.channels.has(name)) throw invalid(`input.${name}`, `graph "${plan.name}" has no such channel`);
    if (plan.input && !plan.input.includes(name)) throw invalid(`input.${name}`, "is not part of the graph's input");
  }
  return updates;
}

/** Applies one task's writes, which gives the state that its conditional edges see. */
export function previewUpdates(plan: Plan, from: Snapshot, node: string, updates: TaskResult["updates"]): StateWriter {
  const state = new StateWriter(plan, from.values);
  for (const [channel, value] of updates) state.write(node, channel, value);
  return state.fold();
}

/** Returns the channel values after applying the writes of several tasks. */
export function previewOutcomes(plan: Plan, from: Snapshot, outcomes: readonly TaskOutcome[]): Snapshot["values"] {
  const state = new StateWriter(plan, from.values);
  for (const { task, result } of sortByPath(outcomes))
    for (const [channel, value] of result.updates) state.write(task.node.name, channel, value);
  return state.fold().values;
}

function sortByPath(outcomes: readonly TaskOutcome[]): readonly TaskOutcome[] {
  if (outcomes.length < 2) return outcomes;
  return [...outcomes].sort((a, b) => compareCodePoints(a.task.path, b.task.path));
}

/** Applies callers' Commands without advancing the step, so that scheduled tasks keep their IDs. */
export function applyCommands(plan: Plan, from: Snapshot, commands: readonly TaskResult[]): StateTransition {
  let { values, held } = from;
  const changed: string[] = [];
  let next = new Set(from.next);
  let deferred = new Set(from.deferred);
  const sends = [...from.sends];
  for (const command of commands) {
    const state = new StateWriter(plan, values);
    for (const [channel, value] of command.updates) state.write("__input__", channel, value);
    values = state.fold().values;
    for (const name of state.changed) changed.push(name);
    for (const name of command.goto) {
      if (plan.nodes.get(name)?.defer && !next.has(name)) deferred.add(name);
      else next.add(name);
    }
    if (command.held) held = [...(held ?? []), ...command.held];
    sends.push(...command.sends);
    // Promote deferred nodes after each Command, so that a later one cannot unschedule a task that already has resume
    // values.
    if (next.size === 0 && sends.length === 0) [next, deferred] = [deferred, next];
  }
  const scheduled = { next: sorted([...next]), sends, deferred: sorted([...deferred]) };
  return { snapshot: { ...from, values, held, ...scheduled }, changed };
}

/**
 * Collects the tasks for the next superstep. It uses arrays because they are usually short or empty, which makes sets
 * slower.
 */
class TaskScheduler {
  readonly #plan: Plan;
  #next: string[] = [];
  #sends: SendTask[] = [];
  #deferred: readonly string[];
  #joins: Record<string, readonly string[]>;
  #joinsCopied = false;
  /** The indexes of the joins that a task of this superstep has reached. */
  #reached: Set<number> | undefined;
  /** An index of `#next`, created once that array is long. */
  #nextSet: Set<string> | undefined;

  constructor(plan: Plan, from: Snapshot) {
    this.#plan = plan;
    this.#joins = from.joins as Record<string, readonly string[]>;
    this.#deferred = from.deferred;
  }

  addSuccessors(node: PlanNode, result: TaskResult): void {
    for (const name of result.goto) this.#add(name);
    for (const send of result.sends) this.#sends.push(send);
    if (result.handled) return;
    for (const name of node.edges) this.#add(name);
    for (const index of node.joins) this.#reachJoin(index, node.name);
  }

  /** Builds the snapshot that follows the superstep. */
  snapshot(checkpointId: string, step: number, values: Snapshot["values"]): Snapshot {
    if (this.#reached) for (const index of this.#reached) this.#fireJoin(index);
    const idle = this.#next.length === 0 && this.#sends.length === 0;
    if (idle && this.#deferred.length > 0) this.#resetDeferredJoins();
    const next = sorted(idle ? this.#deferred : this.#next);
    const deferred = idle ? noNames : sorted(this.#deferred);
    return { checkpointId, step, values, next, sends: this.#sends, joins: this.#joins, deferred };
  }

  #add(name: string): void {
    if (this.#plan.nodes.get(name)?.defer) {
      if (!this.#deferred.includes(name)) this.#deferred = [...this.#deferred, name];
      return;
    }
    if (this.#next.length < maxLinearSearch) {
      if (!this.#next.includes(name)) this.#next.push(name);
      return;
    }
    this.#nextSet ??= new Set(this.#next);
    if (this.#nextSet.has(name)) return;
    this.#nextSet.add(name);
    this.#next.push(name);
  }

  #reachJoin(index: number, node: string): void {
    const { key } = this.#plan.joins[index]!;
    this.#reached ??= new Set();
    this.#reached.add(index);
    const seen = this.#joins[key] ?? [];
    if (seen.includes(node)) return;
    this.#copyJoins();
    this.#joins[key] = [...seen, node];
  }

  /** Joins fire after all tasks are recorded, so that task order does not matter. */
  #fireJoin(index: number): void {
    const { key, sources, target } = this.#plan.joins[index]!;
    if (this.#joins[key]!.length < sources.length) return;
    const node = this.#plan.nodes.get(target);
    // A join stays satisfied until its deferred target runs, so a source that completes again does not start a new
    // round.
    if (!node?.defer) delete this.#joins[key];
    if (node) this.#add(target);
  }

  #resetDeferredJoins(): void {
    for (const { key, sources, target } of this.#plan.joins) {
      if (!this.#deferred.includes(target) || (this.#joins[key]?.length ?? 0) < sources.length) continue;
      this.#copyJoins();
      delete this.#joins[key];
    }
  }

  #copyJoins(): void {
    if (!this.#joinsCopied) this.#joins = { ...this.#joins };
    this.#joinsCopied = true;
  }
}

const noNames: readonly string[] = [];
/** Longer lists of node names are deduplicated with a set. */
const maxLinearSearch = 16;

function sorted(names: readonly string[]): readonly string[] {
  return names.length < 2 ? names : [...names].sort(compareCodePoints);
}

export function requireNode(plan: Plan, name: string): PlanNode {
  const node = plan.nodes.get(name);
  if (node) return node;
  const message = `graph "${plan.name}" (version ${plan.version}) has no node "${name}", which is scheduled on this thread; restore the node or compile with migrate`;
  throw new AgentmaticError("FailedPrecondition", message, { details: { node: name } });
}
