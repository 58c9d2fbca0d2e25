// The intentional differences from LangGraph.js. Each one removes its own effect from the LangGraph.js observation, as
// narrowly as possible. Any mismatch that remains fails the test.
import type { Boundary } from "./build-graph.ts";
import { nameOf } from "./build-graph.ts";
import type { Case, GraphDescription, NodeDescription } from "./random-graphs.ts";
import { type Observation, stepLimit, type View } from "./run-action.ts";

export interface Context {
  readonly testCase: Case;
  readonly theirs: Observation;
  readonly ours: Observation;
  /** Our thread after the action. */
  readonly view: View;
  /** The supersteps that we committed during the action, including those of subgraphs. */
  readonly boundaries: readonly Boundary[];
  /** Subgraph supersteps from earlier actions, whose effects become visible when their parent task finishes. */
  readonly subgraphBoundaries: readonly Boundary[];
  /** The observations after the previous action. */
  readonly before?: { readonly theirs: Observation; readonly ours: Observation };
  readonly viewBefore?: View;
  readonly resumedBefore?: readonly string[];
  /** The names of our tasks that were resumed and have not finished. */
  readonly resumed: readonly string[];
  /** The values of all interrupts resumed so far. */
  readonly resumedInterrupts: ReadonlySet<string>;
  /** True if the current superstep was resumed without an interrupt ID. */
  readonly resumedWithoutId: boolean;
  /** True if LangGraph.js aborted a task in the current superstep because a sibling failed. */
  readonly aborted: boolean;
}

export interface Difference {
  readonly id: string;
  readonly reason: string;
  /** The maximum fraction of graphs in which the difference may occur. */
  readonly maxShare: number;
  /** Returns the LangGraph.js observation without this difference, or undefined if it does not apply. */
  readonly normalize?: (context: Context) => Observation | undefined;
  /** Returns true if the difference explains the whole mismatch. */
  readonly applies?: (context: Context) => boolean;
  /** Returns true if the difference has occurred but will only be visible after later actions. */
  readonly isLatent?: (context: Context) => boolean;
  /** Set if the threads diverge afterwards, which ends the comparison. */
  readonly diverges?: true;
}

export const differences: readonly Difference[] = [
  {
    id: "unfinished-superstep",
    reason:
      "LangGraph.js includes pending writes in getState, and throws if they conflict; agentmatic returns the committed state",
    maxShare: 0.4,
    normalize: ({ testCase, theirs, ours, before, view }) => {
      const values = theirs.committed;
      if (theirs.readable) {
        if (!view.tasks.some(({ result }) => result !== undefined)) return undefined;
        const hasExtraState = ours.outcome === "interrupted" && theirs.streamed.length === ours.streamed.length + 1;
        // LangGraph.js does not report an error handler's writes as the node's result.
        const handled = minus(ours.results, theirs.results).filter((result) => isHandled(testCase.graph, result));
        const results = [...theirs.results, ...handled].sort();
        return { ...theirs, values, results, streamed: hasExtraState ? theirs.streamed.slice(0, -1) : theirs.streamed };
      }
      const stillUnreadable = before?.theirs.readable === false && before.ours.checkpoints === ours.checkpoints;
      if (ours.outcome !== "invalid" && !hasWriteConflict(view) && !stillUnreadable) return undefined;
      const { next, tasks, results, interrupts } = ours;
      const outcome = theirs.outcome === "invalid" && ours.outcome === "interrupted" ? "interrupted" : theirs.outcome;
      return { ...theirs, outcome, values, readable: true, next, tasks, results, interrupts };
    },
  },
  {
    id: "conflicting-writes",
    reason:
      "after conflicting writes, agentmatic reruns the tasks or lets a state update replace them; LangGraph.js keeps the writes and rejects both",
    maxShare: 0.04,
    normalize: ({ theirs, ours, before }) => {
      const rerun = [before?.ours, ours].every((seen) => seen?.outcome === "invalid");
      return rerun && before?.ours.checkpoints === ours.checkpoints ? { ...theirs, ran: ours.ran } : undefined;
    },
    applies: ({ ours, before }) => isStateUpdate(ours) && before?.theirs.readable === false,
  },
  {
    id: "resumed-tasks",
    reason: "LangGraph.js omits a resumed but unfinished task from `next`, and still lists its interrupt",
    maxShare: 0.15,
    normalize: ({ testCase, theirs, ours, resumed, resumedInterrupts }) => {
      const missing = minus(ours.next, theirs.next);
      const extra = minus(theirs.interrupts, ours.interrupts);
      if (minus(missing, resumed).length > 0 || extra.some((value) => !resumedInterrupts.has(value))) return undefined;
      const empty = (entry: string, at: number) =>
        entry.endsWith(" []") &&
        nodeAt(testCase.graph, entry.slice(0, -3))?.handled === true &&
        minus([entry], ours.steps[at] ?? []).length > 0;
      const steps = theirs.steps.map((step, at) => step.filter((entry) => !empty(entry, at)));
      const interrupts = minus(theirs.interrupts, extra);
      // LangGraph.js reruns a resumed task that finished without writing anything.
      const rerun = minus(theirs.ran, ours.ran);
      const wasResumed = (name: string) => [...resumedInterrupts].some((value) => value.startsWith(name));
      const ran = rerun.every(wasResumed) ? minus(theirs.ran, rerun) : theirs.ran;
      return { ...theirs, ran, steps, next: [...theirs.next, ...missing].sort(), interrupts };
    },
  },
  {
    id: "sibling-failure",
    reason:
      "agentmatic lets the siblings of a failed task finish; LangGraph.js aborts them and loses their writes or routing",
    maxShare: 0.2,
    diverges: true,
    normalize: ({ theirs, ours, aborted }) => {
      const rerun = minus(theirs.next, ours.next);
      if (!aborted || minus(rerun, ours.tasks).length > 0) return undefined;
      const interrupts = [...theirs.interrupts, ...minus(ours.interrupts, theirs.interrupts)].sort();
      const { ran, results } = ours;
      const normalized = { ...theirs, ran, next: minus(theirs.next, rerun), results, interrupts };
      // The first of two failures is reported, and their order is not deterministic.
      if (theirs.outcome === ours.outcome || !isFailure(theirs) || !isFailure(ours)) return normalized;
      return { ...normalized, outcome: ours.outcome, streamed: ours.streamed };
    },
    isLatent: ({ aborted }) => aborted,
  },
  {
    id: "update-during-superstep",
    reason:
      "a state update completes an unfinished superstep and keeps its pending writes; agentmatic also keeps their routing and error handler writes",
    maxShare: 0.06,
    diverges: true,
    normalize: ({ testCase, theirs, ours, viewBefore, resumedBefore = [], boundaries }) => {
      const finished = finishedTaskNames(viewBefore);
      if (!isStateUpdate(ours) || finished.length + resumedBefore.length === 0) return undefined;
      const lost = minus(ours.next, theirs.next);
      const successors = new Set(finished.flatMap((name) => successorsOf(testCase.graph, name)));
      if (lost.some((name) => !successors.has(name))) return undefined;
      // LangGraph.js has nothing else scheduled and so releases deferred nodes, which still wait in agentmatic.
      const early = minus(theirs.next, ours.next).filter((name) => boundaries.at(-1)?.deferred.includes(name));
      const next = minus([...theirs.next, ...lost], early).sort();
      return withScheduled(theirs, next, minus([...theirs.tasks, ...lost], early).sort());
    },
    applies: ({ testCase, ours, viewBefore }) =>
      isStateUpdate(ours) &&
      finishedTaskNames(viewBefore).some((name) => {
        const node = nodeAt(testCase.graph, name);
        return node?.handled === true && node.fails > 0;
      }),
    // Both libraries schedule the same node, but agentmatic does so as a successor and still has it deferred too.
    isLatent: ({ testCase, ours, viewBefore, boundaries }) => {
      const successors = finishedTaskNames(viewBefore).flatMap((name) => successorsOf(testCase.graph, name));
      const waits = boundaries.at(-1)?.deferred ?? [];
      return isStateUpdate(ours) && waits.some((name) => successors.includes(name) && ours.next.includes(name));
    },
  },
  {
    id: "scheduled-after-update",
    reason: "after a state update, LangGraph.js keeps deferred nodes and join targets scheduled but drops other nodes",
    maxShare: 0.03,
    diverges: true,
    normalize: ({ testCase, theirs, ours, viewBefore }) => {
      const left = minus(theirs.next, ours.next);
      const scheduled = viewBefore?.tasks.map(({ name }) => name) ?? [];
      const stays = (name: string) =>
        nodeAt(testCase.graph, name)?.defer === true || testCase.graph.joins.some(({ to }) => nameOf(to) === name);
      if (!isStateUpdate(ours) || minus(left, scheduled).length > 0 || !left.every(stays)) return undefined;
      return withScheduled(theirs, minus(theirs.next, left), minus(theirs.tasks, left));
    },
    // If the update also routes to a join's target, LangGraph.js keeps the target scheduled after it has run.
    isLatent: ({ testCase: { graph }, ours, viewBefore, boundaries }) =>
      isStateUpdate(ours) &&
      graph.joins.some((join) => {
        const name = nameOf(join.to);
        if (!ours.next.includes(name) || !viewBefore?.tasks.some((task) => task.name === name)) return false;
        return (
          routesTo(graph, updatedAsNode(ours), join.to) && completesJoin(join, scheduledAt(boundaries.at(-1)?.parent))
        );
      }),
  },
  {
    id: "resume-value-reused",
    reason: "when a run continues, LangGraph.js reuses a resume value without an ID for the task's next interrupt",
    maxShare: 0.02,
    diverges: true,
    applies: ({ testCase, ours, before, resumed, resumedWithoutId }) => {
      if (!resumedWithoutId || before?.ours.checkpoints !== ours.checkpoints) return false;
      if (ours.action !== "continue" && ours.action !== "resume") return false;
      // The next interrupt in any subgraph receives the value immediately.
      if (ours.interrupts.some((value) => value.includes("/"))) return true;
      // Interrupts in a failed subgraph are not listed.
      if (ours.outcome === "failed" && ours.ran.some((name) => interruptsInSubgraph(testCase.graph, name))) return true;
      return ours.action === "continue" && resumed.length > 0 && ours.interrupts.length > 0;
    },
    // If a sibling task fails, the reuse is not visible until the next resume.
    isLatent: ({ ours, before, resumed, resumedWithoutId }) =>
      resumedWithoutId &&
      ours.action === "continue" &&
      ours.outcome === "failed" &&
      before?.ours.checkpoints === ours.checkpoints &&
      resumed.length > 0 &&
      ours.interrupts.length > 0,
  },
  {
    id: "ends-at-step-limit",
    reason: "LangGraph.js fails a run that finishes or reaches a breakpoint exactly at the step limit",
    maxShare: 0.02,
    normalize: ({ theirs, ours, boundaries }) => {
      const { outcome, ran } = ours;
      if (theirs.outcome === "limit" && outcome === "limit" && subgraphNearLimit(ours, boundaries))
        return { ...theirs, ran };
      const stoppedAtLimit = outcome === "ended" ? endsAtLimit(boundaries, 0) : stopsAtLimit(ours, boundaries);
      if (theirs.outcome !== "limit" || !stoppedAtLimit) return undefined;
      // LangGraph.js does not stream the last superstep before the limit.
      const steps = [...theirs.steps, ...ours.steps.slice(-1)];
      const streamed = [...theirs.streamed, ...ours.streamed.slice(theirs.streamed.length).slice(0, 1)];
      return { ...theirs, outcome, steps, streamed };
    },
    applies: ({ theirs, ours, boundaries }) =>
      theirs.outcome === "limit" && (endsAtLimit(boundaries, 1) || subgraphNearLimit(ours, boundaries)),
  },
  {
    id: "deferred-with-sends",
    reason: "LangGraph.js runs deferred nodes alongside scheduled Send tasks; agentmatic waits for those tasks",
    maxShare: 0.03,
    diverges: true,
    applies: ({ boundaries, subgraphBoundaries }) =>
      [...subgraphBoundaries, ...boundaries].some(
        ({ scheduled, sends, deferred }) => scheduled.length === 0 && sends.length > 0 && deferred.length > 0,
      ),
  },
  {
    id: "join-and-edge",
    reason:
      "agentmatic runs a node once if a join and another edge trigger it together; LangGraph.js keeps the join for a later superstep",
    maxShare: 0.02,
    diverges: true,
    applies: ({ testCase, boundaries, subgraphBoundaries }) =>
      [...subgraphBoundaries, ...boundaries]
        .flatMap(ancestryOf)
        .some((boundary) => isTriggeredTwice(graphAt(testCase.graph, boundary), boundary)),
  },
];

/** Returns a superstep and its ancestors, because a join that LangGraph.js keeps may fire much later. */
function ancestryOf(boundary: Boundary): readonly Boundary[] {
  return boundary.parent ? [boundary, ...ancestryOf(boundary.parent)] : [boundary];
}

/** Returns true if both a join and another route triggered the same node in this superstep. */
function isTriggeredTwice(graph: GraphDescription, boundary: Boundary): boolean {
  const { ran, scheduled, deferred } = boundary;
  return graph.joins.some((join) => {
    const name = nameOf(join.to);
    if (!scheduled.includes(name) && !deferred.includes(name)) return false;
    if (!completesJoin(join, boundary)) return false;
    // A deferred node merges all triggers that arrive before it runs.
    return ran.some((item) => routesTo(graph, Number(item.slice(1)), join.to)) || graph.nodes[join.to]?.defer === true;
  });
}

/** Returns true if all of the join's sources have run by the end of this superstep. */
function completesJoin({ from }: GraphDescription["joins"][number], boundary: Boundary | undefined): boolean {
  if (!boundary) return false;
  const { ran, parent, joins } = boundary;
  const keys = Object.keys(parent?.joins ?? {}).concat(Object.keys(joins));
  const seen = new Set([...ran, ...keys.flatMap((item) => parent?.joins[item] ?? [])]);
  return from.every((source) => seen.has(nameOf(source)));
}

/** Considers edges, conditional edges and `goto`. */
function routesTo({ nodes, edges, conditions }: GraphDescription, from: number, to: number): boolean {
  return (
    edges.some(([a, b]) => a === from && b === to) ||
    nodes[from]?.goto.includes(to) === true ||
    conditions.some((item) => item.from === from && item.targets.includes(to))
  );
}

/** Returns the superstep that scheduled the next tasks. A fork inherits them from its parent. */
function scheduledAt(boundary: Boundary | undefined): Boundary | undefined {
  return boundary?.source === "fork" ? scheduledAt(boundary.parent) : boundary;
}

function isHandled(graph: GraphDescription, result: string): boolean {
  const node = nodeAt(graph, result.split(" ")[0]!);
  return node?.handled === true && node.fails > 0;
}

function withScheduled(seen: Observation, next: readonly string[], tasks: readonly string[]): Observation {
  return { ...seen, next, tasks, history: [tasks.join(), ...seen.history.slice(1)] };
}

function isFailure({ outcome }: Observation): boolean {
  return ["failed", "limit", "invalid"].includes(outcome);
}

function isStateUpdate({ action, outcome }: Observation): boolean {
  return action.startsWith("update as") && outcome === "ended";
}

function updatedAsNode({ action }: Observation): number {
  return Number(action.slice("update as n".length));
}

/** Returns the names of the finished tasks in an unfinished superstep. */
export function finishedTaskNames(view: View | undefined): string[] {
  return view
    ? minus(
        view.tasks.map(({ name }) => name),
        view.next,
      )
    : [];
}

function nodeAt({ nodes }: GraphDescription, name: string): NodeDescription | undefined {
  return name.startsWith("n") ? nodes[Number(name.slice(1))] : undefined;
}

/** `name` is a node path such as `n0/n1`. */
function interruptsInSubgraph({ nodes }: GraphDescription, name: string): boolean {
  const [outer, inner] = name.split("/");
  const graph = inner === undefined ? null : nodes[Number(outer!.slice(1))]?.subgraph;
  return graph ? (nodeAt(graph, inner!)?.interrupts ?? 0) > 0 : false;
}

/** Returns every node that this node can route to. */
function successorsOf({ nodes, edges, joins, conditions, sequence }: GraphDescription, name: string): string[] {
  if (name.startsWith("s")) return [`s${Number(name.slice(1)) + 1}`];
  const node = Number(name.slice(1));
  const targets = [
    ...edges.filter(([from]) => from === node).map(([, to]) => to),
    ...joins.filter(({ from }) => from.includes(node)).map(({ to }) => to),
    ...conditions.filter(({ from }) => from === node).flatMap((item) => item.targets),
    ...(nodes[node]?.goto ?? []),
  ];
  return [...targets.map(nameOf), ...(node === nodes.length - 1 && sequence > 0 ? ["s0"] : [])];
}

function graphAt(graph: GraphDescription, { path }: Boundary): GraphDescription {
  return path.reduce((at, node) => at.nodes[node]?.subgraph ?? at, graph);
}

/** Returns the multiset difference. */
function minus(list: readonly string[], others: readonly string[]): string[] {
  const left = [...list];
  for (const other of others) {
    const at = left.indexOf(other);
    if (at >= 0) left.splice(at, 1);
  }
  return left;
}

function endsAtLimit(boundaries: readonly Boundary[], depth: number): boolean {
  return boundaries.some(
    ({ path, stepCount, scheduled, sends }) =>
      path.length === depth && stepCount === stepLimit && scheduled.length + sends.length === 0,
  );
}

/** A resumed subgraph inherits its parent's limit, which the test lowers by two for LangGraph.js. */
function subgraphNearLimit({ action }: Observation, boundaries: readonly Boundary[]): boolean {
  return (
    action !== "input" && boundaries.some(({ path, stepCount }) => path.length === 1 && stepCount >= stepLimit - 2)
  );
}

/** Returns true if the run reached a breakpoint exactly at the step limit. */
function stopsAtLimit({ outcome, interrupts }: Observation, boundaries: readonly Boundary[]): boolean {
  return outcome === "interrupted" && interrupts.length === 0 && boundaries.at(-1)?.stepCount === stepLimit;
}

/** Returns true if two finished tasks wrote to a channel that accepts one write per superstep. */
function hasWriteConflict({ tasks }: View): boolean {
  const results = tasks.flatMap(({ result }) => (result ? [result] : []));
  const twice = (test: (result: Readonly<Record<string, unknown>>) => boolean) => results.filter(test).length > 1;
  return (
    twice((result) => "last" in result) ||
    twice((result) => "mark" in result) ||
    twice(({ log }) => typeof log === "object" && log !== null && "__overwrite__" in log)
  );
}
