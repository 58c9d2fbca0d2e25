// Applies the same actions to one graph in both libraries until their threads diverge.
import type { StoredCheckpoint } from "../../../src/storage/checkpoint/saver.ts";
import { type Boundary, build, type Library, nameOf } from "./build-graph.ts";
import { type Context, type Difference, differences, finishedTaskNames } from "./known-differences.ts";
import type { Action, Case } from "./random-graphs.ts";
import {
  checkpointsOf,
  deepEquals,
  type Observation,
  runAction,
  type Side,
  type Step,
  type TaskView,
  type View,
  viewOf,
} from "./run-action.ts";

export interface Comparison {
  readonly found: readonly Difference[];
  /** Set if no known difference explains a mismatch. */
  readonly unexplained?: {
    readonly theirs: Observation;
    readonly ours: Observation;
    readonly history: readonly Step[];
  };
  readonly actions: number;
}

/** How many final supersteps a failed stream may omit. Their effect on the state is still compared. */
const maxOmittedSteps = 2;

export async function compare(theirLibrary: Library, ourLibrary: Library, testCase: Case): Promise<Comparison> {
  const ours: Side = { library: ourLibrary, graph: build(ourLibrary, testCase) };
  const theirs: Side = { library: theirLibrary, graph: build(theirLibrary, testCase) };
  const found = new Set<Difference>();
  const history: Step[] = [];
  const actions: readonly Action[] = [{ kind: "input", item: "in" }, ...testCase.actions];
  const resumedInterrupts = new Set<string>();
  let resumedWithoutId = false;
  let subgraphBoundaries: readonly Boundary[] = [];
  let before: Pick<Context, "before" | "viewBefore" | "resumedBefore"> = {};
  for (const action of actions) {
    const step = await resolveAction(ours, action, testCase);
    if (!step) continue;
    history.push(step);
    if (step.kind === "resume") {
      resumedInterrupts.add(step.interruptValue);
      resumedWithoutId ||= step.single;
    }
    const observed = normalizeObservations(await runAction(theirs, step), await runAction(ours, step));
    const boundaries: readonly Boundary[] = ourLibrary.commits?.(ours.graph.checkpointer) ?? [];
    if (step.kind === "update") boundaries.at(-1)?.ran.push(nameOf(step.as), ...finishedTaskNames(before.viewBefore));
    const view: View = await viewOf(ours);
    const resumed = await resumedTasks(ours, view);
    const failed = !["ended", "interrupted"].includes(observed.theirs.outcome);
    const aborted = failed && (await hasAbortedTask(theirs, (await viewOf(theirs)).tasks, ""));
    const context: Context = {
      testCase,
      ...observed,
      ...before,
      boundaries,
      subgraphBoundaries,
      view,
      resumed,
      resumedInterrupts,
      resumedWithoutId,
      aborted,
    };
    const reasons = explain(context);
    if (!reasons) return { found: [...found], unexplained: { ...observed, history }, actions: history.length };
    for (const entry of reasons) found.add(entry);
    if (reasons.some(({ diverges, applies }) => diverges || applies?.(context))) break;
    // Resume values and subgraph progress last only until the superstep is committed.
    const isSameSuperstep = before.before?.ours.checkpoints === observed.ours.checkpoints;
    if (!isSameSuperstep) resumedWithoutId = false;
    subgraphBoundaries = [
      ...(isSameSuperstep ? subgraphBoundaries : []),
      ...boundaries.filter(({ path }) => path.length > 0),
    ];
    before = { before: observed, viewBefore: view, resumedBefore: resumed };
  }
  return { found: [...found], actions: history.length };
}

/** Trims our stream to match theirs, because a failing LangGraph.js stream may drop its last events. */
function normalizeObservations(
  theirs: Observation,
  ours: Observation,
): { readonly theirs: Observation; readonly ours: Observation } {
  if (theirs.outcome !== ours.outcome || !["limit", "failed"].includes(ours.outcome)) return { theirs, ours };
  const omittedSteps = ours.steps.length - theirs.steps.length;
  if (omittedSteps < 0 || omittedSteps > maxOmittedSteps) return { theirs, ours };
  const steps = ours.steps.slice(0, theirs.steps.length);
  const omittedStates = ours.streamed.length - theirs.streamed.length;
  const streamed =
    omittedStates >= 0 && omittedStates <= maxOmittedSteps
      ? ours.streamed.slice(0, theirs.streamed.length)
      : ours.streamed;
  return { theirs, ours: { ...ours, steps, streamed } };
}

/**
 * Returns true if LangGraph.js aborted a task because a sibling failed. Such a task has an AbortError, or its last
 * error if it was waiting to retry. Subgraphs are queried separately, because a failed task does not expose its
 * subgraph state.
 */
async function hasAbortedTask(side: Side, tasks: readonly TaskView[], ns: string): Promise<boolean> {
  const failed = tasks.filter(({ error }) => error !== undefined);
  if (failed.length > 1 || failed.some(({ error }) => error?.name === "AbortError")) return true;
  for (const { id, name } of tasks) {
    const inner = `${ns && `${ns}|`}${name}:${id}`;
    if (await hasAbortedTask(side, await tasksIn(side, inner), inner)) return true;
  }
  return false;
}

/** Returns a subgraph's tasks, or none if the namespace does not exist. */
async function tasksIn({ graph }: Side, ns: string): Promise<readonly TaskView[]> {
  const config = { configurable: { thread_id: "t", checkpoint_ns: ns } };
  const ofState = async () => (await graph.getState(config)).tasks;
  // `getState` throws if pending writes conflict, but the history is still readable.
  const ofHistory = async () => {
    for await (const { tasks } of graph.getStateHistory(config, { limit: 1 })) return tasks;
  };
  return (
    (await ofState()
      .catch(ofHistory)
      .catch(() => undefined)) ?? []
  );
}

/** Returns our tasks that have a resume value in their pending writes and have not finished. */
async function resumedTasks({ graph }: Side, { tasks }: View): Promise<readonly string[]> {
  const stored = (await graph.checkpointer.get("t", "")) as StoredCheckpoint | undefined;
  const taskIdsWith = (kind: string) =>
    new Set(stored?.writes.filter((entry) => entry.kind === kind).map(({ taskId }) => taskId));
  const resumed = taskIdsWith("resume");
  const done = taskIdsWith("done");
  return tasks.filter(({ id }) => resumed.has(id) && !done.has(id)).map(({ name }) => name);
}

/** Returns the known differences that account for a mismatch, or undefined if they do not explain all of it. */
function explain(context: Context): readonly Difference[] | undefined {
  const { ours } = context;
  let { theirs } = context;
  const used: Difference[] = [];
  for (const difference of differences) {
    if (deepEquals(theirs, ours)) break;
    const normalized = difference.normalize?.({ ...context, theirs });
    if (!normalized || deepEquals(normalized, theirs)) continue;
    theirs = normalized;
    used.push(difference);
  }
  if (deepEquals(theirs, ours)) {
    const latent = differences.filter((entry) => !used.includes(entry) && entry.isLatent?.(context));
    return [...used, ...latent];
  }
  const cause = differences.find(({ applies }) => applies?.(context));
  return cause && [cause];
}

/** Resolves an action against our thread's current state, so that both libraries perform the same step. */
async function resolveAction(ours: Side, action: Action, { graph }: Case): Promise<Step | undefined> {
  if (action.kind === "input") return action;
  const { next, tasks } = await viewOf(ours);
  if (action.kind === "update") return action.as < graph.nodes.length ? action : undefined;
  if (action.kind === "continue") return next.length > 0 ? action : undefined;
  if (action.kind === "fork") {
    const from = (await checkpointsOf(ours))[action.back];
    return from && from.next.length > 0 ? action : undefined;
  }
  const open = new Map(tasks.flatMap(({ interrupts }) => interrupts).map(({ id, value }) => [id, String(value)]));
  const values = [...open.values()].sort();
  // If two interrupts have the same value, the libraries might resume different ones.
  const interruptValue = values.find((entry) => values.indexOf(entry) === values.lastIndexOf(entry));
  return interruptValue === undefined ? undefined : { kind: "resume", interruptValue, single: open.size === 1 };
}
