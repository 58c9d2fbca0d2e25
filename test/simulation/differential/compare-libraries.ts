// Applies the same actions to one graph in both libraries until their threads diverge.
import type { StoredCheckpoint } from "../../../src/checkpoint/saver.ts";
import { type Boundary, build, type Library, nameOf } from "./build-graph.ts";
import { type Context, type Difference, differences, finishedOf } from "./known-differences.ts";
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
  readonly unknown?: { readonly theirs: Observation; readonly ours: Observation; readonly history: readonly Step[] };
  readonly actions: number;
}

/** How many final supersteps a failed stream may omit. Their effect on the state is still compared. */
const untoldMax = 2;

export async function compare(theirLibrary: Library, ourLibrary: Library, given: Case): Promise<Comparison> {
  const ours: Side = { library: ourLibrary, graph: build(ourLibrary, given) };
  const theirs: Side = { library: theirLibrary, graph: build(theirLibrary, given) };
  const found = new Set<Difference>();
  const history: Step[] = [];
  const actions: readonly Action[] = [{ kind: "input", item: "in" }, ...given.actions];
  const answers = new Set<string>();
  let singly = false;
  let inside: readonly Boundary[] = [];
  let before: Pick<Context, "before" | "viewBefore" | "answeredBefore"> = {};
  for (const action of actions) {
    const step = await stepOf(ours, action, given);
    if (!step) continue;
    history.push(step);
    if (step.kind === "resume") {
      answers.add(step.question);
      singly ||= step.single;
    }
    const seen = normalizeObservations(await runAction(theirs, step), await runAction(ours, step));
    const boundaries: readonly Boundary[] = ourLibrary.commits?.(ours.graph.checkpointer) ?? [];
    if (step.kind === "update") boundaries.at(-1)?.ran.push(nameOf(step.as), ...finishedOf(before.viewBefore));
    const view: View = await viewOf(ours);
    const answered = await resumedTasks(ours, view);
    const failed = !["ended", "interrupted"].includes(seen.theirs.outcome);
    const aborted = failed && (await abortedIn(theirs, (await viewOf(theirs)).tasks, ""));
    const context: Context = {
      given,
      ...seen,
      ...before,
      boundaries,
      inside,
      view,
      answered,
      answers,
      singly,
      aborted,
    };
    const reasons = explain(context);
    if (!reasons) return { found: [...found], unknown: { ...seen, history }, actions: history.length };
    for (const one of reasons) found.add(one);
    if (reasons.some(({ parts, applies }) => parts || applies?.(context))) break;
    // Resume values and subgraph progress last only until the superstep is committed.
    const isSame = before.before?.ours.checkpoints === seen.ours.checkpoints;
    if (!isSame) singly = false;
    inside = [...(isSame ? inside : []), ...boundaries.filter(({ path }) => path.length > 0)];
    before = { before: seen, viewBefore: view, answeredBefore: answered };
  }
  return { found: [...found], actions: history.length };
}

/** Trims our stream to match theirs, because a failing LangGraph.js stream may drop its last events. */
function normalizeObservations(
  theirs: Observation,
  ours: Observation,
): { readonly theirs: Observation; readonly ours: Observation } {
  if (theirs.outcome !== ours.outcome || !["limit", "failed"].includes(ours.outcome)) return { theirs, ours };
  const untold = ours.steps.length - theirs.steps.length;
  if (untold < 0 || untold > untoldMax) return { theirs, ours };
  const steps = ours.steps.slice(0, theirs.steps.length);
  const late = ours.streamed.length - theirs.streamed.length;
  const streamed = late >= 0 && late <= untoldMax ? ours.streamed.slice(0, theirs.streamed.length) : ours.streamed;
  return { theirs, ours: { ...ours, steps, streamed } };
}

/**
 * Returns true if LangGraph.js aborted a task because a sibling failed. Such a task has an AbortError, or its last
 * error if it was waiting to retry. Subgraphs are queried separately, because a failed task does not expose its
 * subgraph state.
 */
async function abortedIn(side: Side, tasks: readonly TaskView[], ns: string): Promise<boolean> {
  const failed = tasks.filter(({ error }) => error !== undefined);
  if (failed.length > 1 || failed.some(({ error }) => error?.name === "AbortError")) return true;
  for (const { id, name } of tasks) {
    const inner = `${ns && `${ns}|`}${name}:${id}`;
    if (await abortedIn(side, await tasksIn(side, inner), inner)) return true;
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
  const of = (kind: string) => new Set(stored?.writes.filter((one) => one.kind === kind).map(({ taskId }) => taskId));
  const given = of("resume");
  const done = of("done");
  return tasks.filter(({ id }) => given.has(id) && !done.has(id)).map(({ name }) => name);
}

/** Returns the known differences that account for a mismatch, or undefined if they do not explain all of it. */
function explain(context: Context): readonly Difference[] | undefined {
  const { ours } = context;
  let { theirs } = context;
  const used: Difference[] = [];
  for (const difference of differences) {
    if (deepEquals(theirs, ours)) break;
    const mended = difference.mend?.({ ...context, theirs });
    if (!mended || deepEquals(mended, theirs)) continue;
    theirs = mended;
    used.push(difference);
  }
  if (deepEquals(theirs, ours)) {
    const looming = differences.filter((one) => !used.includes(one) && one.looms?.(context));
    return [...used, ...looming];
  }
  const parting = differences.find(({ applies }) => applies?.(context));
  return parting && [parting];
}

/** Resolves an action against our thread's current state, so that both libraries perform the same step. */
async function stepOf(ours: Side, action: Action, { graph }: Case): Promise<Step | undefined> {
  if (action.kind === "input") return action;
  const { next, tasks } = await viewOf(ours);
  if (action.kind === "update") return action.as < graph.nodes.length ? action : undefined;
  if (action.kind === "continue") return next.length > 0 ? action : undefined;
  if (action.kind === "fork") {
    const from = (await checkpointsOf(ours))[action.back];
    return from && from.next.length > 0 ? action : undefined;
  }
  const open = new Map(tasks.flatMap(({ interrupts }) => interrupts).map(({ id, value }) => [id, String(value)]));
  const questions = [...open.values()].sort();
  // If two interrupts have the same value, the libraries might resume different ones.
  const question = questions.find((one) => questions.indexOf(one) === questions.lastIndexOf(one));
  return question === undefined ? undefined : { kind: "resume", question, single: open.size === 1 };
}
