// The intentional differences from LangGraph.js. Each one removes its own effect from the LangGraph.js observation, as
// narrowly as possible. Any mismatch that remains fails the test.
import type { Boundary } from "./build-graph.ts";
import { nameOf } from "./build-graph.ts";
import type { Case, GraphDescription, NodeDescription } from "./random-graphs.ts";
import { type Observation, stepLimit, type View } from "./run-action.ts";

export interface Context {
  readonly given: Case;
  readonly theirs: Observation;
  readonly ours: Observation;
  /** Our thread after the action. */
  readonly view: View;
  /** The supersteps that we committed during the action, including those of subgraphs. */
  readonly boundaries: readonly Boundary[];
  /** Subgraph supersteps from earlier actions, whose effects become visible when their parent task finishes. */
  readonly inside: readonly Boundary[];
  /** The observations after the previous action. */
  readonly before?: { readonly theirs: Observation; readonly ours: Observation };
  readonly viewBefore?: View;
  readonly answeredBefore?: readonly string[];
  /** The names of our tasks that were resumed and have not finished. */
  readonly answered: readonly string[];
  /** The values of all interrupts resumed so far. */
  readonly answers: ReadonlySet<string>;
  /** True if the current superstep was resumed without an interrupt ID. */
  readonly singly: boolean;
  /** True if LangGraph.js aborted a task in the current superstep because a sibling failed. */
  readonly aborted: boolean;
}

export interface Difference {
  readonly id: string;
  readonly reason: string;
  /** The maximum fraction of graphs in which the difference may occur. */
  readonly share: number;
  /** Returns the LangGraph.js observation without this difference, or undefined if it does not apply. */
  readonly mend?: (context: Context) => Observation | undefined;
  /** Returns true if the difference explains the whole mismatch. */
  readonly applies?: (context: Context) => boolean;
  /** Returns true if the difference has occurred but will only be visible after later actions. */
  readonly looms?: (context: Context) => boolean;
  /** Set if the threads diverge afterwards, which ends the comparison. */
  readonly parts?: true;
}

export const differences: readonly Difference[] = [
  {
    id: "unfinished-superstep",
    reason:
      "LangGraph.js includes pending writes in getState, and throws if they conflict; agentmatic returns the committed state",
    share: 0.4,
    mend: ({ given, theirs, ours, before, view }) => {
      const values = theirs.committed;
      if (theirs.readable) {
        if (!view.tasks.some(({ result }) => result !== undefined)) return undefined;
        const told = ours.outcome === "interrupted" && theirs.streamed.length === ours.streamed.length + 1;
        // LangGraph.js does not report an error handler's writes as the node's result.
        const handled = minus(ours.results, theirs.results).filter((result) => isHandled(given.graph, result));
        const results = [...theirs.results, ...handled].sort();
        return { ...theirs, values, results, streamed: told ? theirs.streamed.slice(0, -1) : theirs.streamed };
      }
      const since = before?.theirs.readable === false && before.ours.checkpoints === ours.checkpoints;
      if (ours.outcome !== "invalid" && !hasWriteConflict(view) && !since) return undefined;
      const { next, tasks, results, questions } = ours;
      const outcome = theirs.outcome === "invalid" && ours.outcome === "interrupted" ? "interrupted" : theirs.outcome;
      return { ...theirs, outcome, values, readable: true, next, tasks, results, questions };
    },
  },
  {
    id: "conflicting-writes",
    reason:
      "after conflicting writes, agentmatic reruns the tasks or lets a state update replace them; LangGraph.js keeps the writes and rejects both",
    share: 0.04,
    mend: ({ theirs, ours, before }) => {
      const again = [before?.ours, ours].every((seen) => seen?.outcome === "invalid");
      return again && before?.ours.checkpoints === ours.checkpoints ? { ...theirs, ran: ours.ran } : undefined;
    },
    applies: ({ ours, before }) => isStateUpdate(ours) && before?.theirs.readable === false,
  },
  {
    id: "resumed-tasks",
    reason:
      "LangGraph.js omits a resumed but unfinished task from `next`, and still lists its interrupt",
    share: 0.15,
    mend: ({ given, theirs, ours, answered, answers }) => {
      const missing = minus(ours.next, theirs.next);
      const more = minus(theirs.questions, ours.questions);
      if (minus(missing, answered).length > 0 || more.some((question) => !answers.has(question))) return undefined;
      const empty = (entry: string, at: number) =>
        entry.endsWith(" []") &&
        nodeAt(given.graph, entry.slice(0, -3))?.handled === true &&
        minus([entry], ours.steps[at] ?? []).length > 0;
      const steps = theirs.steps.map((step, at) => step.filter((entry) => !empty(entry, at)));
      const questions = minus(theirs.questions, more);
      // LangGraph.js reruns a resumed task that finished without writing anything.
      const again = minus(theirs.ran, ours.ran);
      const isAnswered = (name: string) => [...answers].some((answer) => answer.startsWith(name));
      const ran = again.every(isAnswered) ? minus(theirs.ran, again) : theirs.ran;
      return { ...theirs, ran, steps, next: [...theirs.next, ...missing].sort(), questions };
    },
  },
  {
    id: "sibling-failure",
    reason:
      "agentmatic lets the siblings of a failed task finish; LangGraph.js aborts them and loses their writes or routing",
    share: 0.2,
    parts: true,
    mend: ({ theirs, ours, aborted }) => {
      const again = minus(theirs.next, ours.next);
      if (!aborted || minus(again, ours.tasks).length > 0) return undefined;
      const questions = [...theirs.questions, ...minus(ours.questions, theirs.questions)].sort();
      const { ran, results } = ours;
      const mended = { ...theirs, ran, next: minus(theirs.next, again), results, questions };
      // The first of two failures is reported, and their order is not deterministic.
      if (theirs.outcome === ours.outcome || !isFailure(theirs) || !isFailure(ours)) return mended;
      return { ...mended, outcome: ours.outcome, streamed: ours.streamed };
    },
    looms: ({ aborted }) => aborted,
  },
  {
    id: "update-during-superstep",
    reason:
      "a state update completes an unfinished superstep and keeps its pending writes; agentmatic also keeps their routing and error handler writes",
    share: 0.06,
    parts: true,
    mend: ({ given, theirs, ours, viewBefore, answeredBefore = [], boundaries }) => {
      const finished = finishedOf(viewBefore);
      if (!isStateUpdate(ours) || finished.length + answeredBefore.length === 0) return undefined;
      const lost = minus(ours.next, theirs.next);
      const led = new Set(finished.flatMap((name) => successorsOf(given.graph, name)));
      if (lost.some((name) => !led.has(name))) return undefined;
      // LangGraph.js has nothing else scheduled and so releases deferred nodes, which still wait in agentmatic.
      const early = minus(theirs.next, ours.next).filter((name) => boundaries.at(-1)?.deferred.includes(name));
      const next = minus([...theirs.next, ...lost], early).sort();
      return withScheduled(theirs, next, minus([...theirs.tasks, ...lost], early).sort());
    },
    applies: ({ given, ours, viewBefore }) =>
      isStateUpdate(ours) &&
      finishedOf(viewBefore).some((name) => {
        const node = nodeAt(given.graph, name);
        return node?.handled === true && node.fails > 0;
      }),
    // Both libraries schedule the same node, but agentmatic does so as a successor and still has it deferred too.
    looms: ({ given, ours, viewBefore, boundaries }) => {
      const led = finishedOf(viewBefore).flatMap((name) => successorsOf(given.graph, name));
      const waits = boundaries.at(-1)?.deferred ?? [];
      return isStateUpdate(ours) && waits.some((name) => led.includes(name) && ours.next.includes(name));
    },
  },
  {
    id: "scheduled-after-update",
    reason: "after a state update, LangGraph.js keeps deferred nodes and join targets scheduled but drops other nodes",
    share: 0.03,
    parts: true,
    mend: ({ given, theirs, ours, viewBefore }) => {
      const left = minus(theirs.next, ours.next);
      const due = viewBefore?.tasks.map(({ name }) => name) ?? [];
      const stays = (name: string) =>
        nodeAt(given.graph, name)?.defer === true || given.graph.joins.some(({ to }) => nameOf(to) === name);
      if (!isStateUpdate(ours) || minus(left, due).length > 0 || !left.every(stays)) return undefined;
      return withScheduled(theirs, minus(theirs.next, left), minus(theirs.tasks, left));
    },
    // If the update also routes to a join's target, LangGraph.js keeps the target scheduled after it has run.
    looms: ({ given: { graph }, ours, viewBefore, boundaries }) =>
      isStateUpdate(ours) &&
      graph.joins.some((join) => {
        const name = nameOf(join.to);
        if (!ours.next.includes(name) || !viewBefore?.tasks.some((task) => task.name === name)) return false;
        return leadsTo(graph, editedAs(ours), join.to) && completes(join, scheduledAt(boundaries.at(-1)?.before));
      }),
  },
  {
    id: "resume-value-reused",
    reason: "when a run continues, LangGraph.js reuses a resume value without an ID for the task's next interrupt",
    share: 0.02,
    parts: true,
    applies: ({ given, ours, before, answered, singly }) => {
      if (!singly || before?.ours.checkpoints !== ours.checkpoints) return false;
      if (ours.action !== "continue" && ours.action !== "resume") return false;
      // The next interrupt in any subgraph receives the value immediately.
      if (ours.questions.some((question) => question.includes("/"))) return true;
      // Interrupts in a failed subgraph are not listed.
      if (ours.outcome === "failed" && ours.ran.some((name) => interruptsInSubgraph(given.graph, name))) return true;
      return ours.action === "continue" && answered.length > 0 && ours.questions.length > 0;
    },
    // If a sibling task fails, the reuse is not visible until the next resume.
    looms: ({ ours, before, answered, singly }) =>
      singly &&
      ours.action === "continue" &&
      ours.outcome === "failed" &&
      before?.ours.checkpoints === ours.checkpoints &&
      answered.length > 0 &&
      ours.questions.length > 0,
  },
  {
    id: "ends-at-step-limit",
    reason:
      "LangGraph.js fails a run that finishes or reaches a breakpoint exactly at the step limit",
    share: 0.02,
    mend: ({ theirs, ours, boundaries }) => {
      const { outcome, ran } = ours;
      if (theirs.outcome === "limit" && outcome === "limit" && isLate(ours, boundaries)) return { ...theirs, ran };
      const rests = outcome === "ended" ? endsAtLimit(boundaries, 0) : stopsAtLimit(ours, boundaries);
      if (theirs.outcome !== "limit" || !rests) return undefined;
      // LangGraph.js does not stream the last superstep before the limit.
      const steps = [...theirs.steps, ...ours.steps.slice(-1)];
      const streamed = [...theirs.streamed, ...ours.streamed.slice(theirs.streamed.length).slice(0, 1)];
      return { ...theirs, outcome, steps, streamed };
    },
    applies: ({ theirs, ours, boundaries }) =>
      theirs.outcome === "limit" && (endsAtLimit(boundaries, 1) || isLate(ours, boundaries)),
  },
  {
    id: "deferred-with-sends",
    reason: "LangGraph.js runs deferred nodes alongside scheduled Send tasks; agentmatic waits for those tasks",
    share: 0.03,
    parts: true,
    applies: ({ boundaries, inside }) =>
      [...inside, ...boundaries].some(
        ({ due, sends, deferred }) => due.length === 0 && sends.length > 0 && deferred.length > 0,
      ),
  },
  {
    id: "join-and-edge",
    reason:
      "agentmatic runs a node once if a join and another edge trigger it together; LangGraph.js keeps the join for a later superstep",
    share: 0.02,
    parts: true,
    applies: ({ given, boundaries, inside }) =>
      [...inside, ...boundaries]
        .flatMap(ancestryOf)
        .some((boundary) => startsTwice(graphAt(given.graph, boundary), boundary)),
  },
];

/** Returns a superstep and its ancestors, because a join that LangGraph.js keeps may fire much later. */
function ancestryOf(boundary: Boundary): readonly Boundary[] {
  return boundary.before ? [boundary, ...ancestryOf(boundary.before)] : [boundary];
}

/** Returns true if both a join and another route triggered the same node in this superstep. */
function startsTwice(graph: GraphDescription, boundary: Boundary): boolean {
  const { ran, due, deferred } = boundary;
  return graph.joins.some((join) => {
    const name = nameOf(join.to);
    if (!due.includes(name) && !deferred.includes(name)) return false;
    if (!completes(join, boundary)) return false;
    // A deferred node merges all triggers that arrive before it runs.
    return ran.some((one) => leadsTo(graph, Number(one.slice(1)), join.to)) || graph.nodes[join.to]?.defer === true;
  });
}

/** Returns true if all of the join's sources have run by the end of this superstep. */
function completes({ from }: GraphDescription["joins"][number], boundary: Boundary | undefined): boolean {
  if (!boundary) return false;
  const { ran, before, joins } = boundary;
  const keys = Object.keys(before?.joins ?? {}).concat(Object.keys(joins));
  const seen = new Set([...ran, ...keys.flatMap((one) => before?.joins[one] ?? [])]);
  return from.every((source) => seen.has(nameOf(source)));
}

/** Considers edges, conditional edges and `goto`. */
function leadsTo({ nodes, edges, conditions }: GraphDescription, from: number, to: number): boolean {
  return (
    edges.some(([a, b]) => a === from && b === to) ||
    nodes[from]?.goto.includes(to) === true ||
    conditions.some((one) => one.from === from && one.targets.includes(to))
  );
}

/** Returns the superstep that scheduled the next tasks. A fork inherits them from its parent. */
function scheduledAt(boundary: Boundary | undefined): Boundary | undefined {
  return boundary?.source === "fork" ? scheduledAt(boundary.before) : boundary;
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

function editedAs({ action }: Observation): number {
  return Number(action.slice("update as n".length));
}

/** Returns the names of the finished tasks in an unfinished superstep. */
export function finishedOf(view: View | undefined): string[] {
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
  const graph = inner === undefined ? null : nodes[Number(outer!.slice(1))]?.inner;
  return graph ? (nodeAt(graph, inner!)?.asks ?? 0) > 0 : false;
}

/** Returns every node that this node can route to. */
function successorsOf({ nodes, edges, joins, conditions, sequence }: GraphDescription, name: string): string[] {
  if (name.startsWith("s")) return [`s${Number(name.slice(1)) + 1}`];
  const node = Number(name.slice(1));
  const targets = [
    ...edges.filter(([from]) => from === node).map(([, to]) => to),
    ...joins.filter(({ from }) => from.includes(node)).map(({ to }) => to),
    ...conditions.filter(({ from }) => from === node).flatMap((one) => one.targets),
    ...(nodes[node]?.goto ?? []),
  ];
  return [...targets.map(nameOf), ...(node === nodes.length - 1 && sequence > 0 ? ["s0"] : [])];
}

function graphAt(graph: GraphDescription, { path }: Boundary): GraphDescription {
  return path.reduce((at, node) => at.nodes[node]?.inner ?? at, graph);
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
    ({ path, taken, due, sends }) => path.length === depth && taken === stepLimit && due.length + sends.length === 0,
  );
}

/** A resumed subgraph inherits its parent's limit, which the test lowers by two for LangGraph.js. */
function isLate({ action }: Observation, boundaries: readonly Boundary[]): boolean {
  return action !== "input" && boundaries.some(({ path, taken }) => path.length === 1 && taken >= stepLimit - 2);
}

/** Returns true if the run reached a breakpoint exactly at the step limit. */
function stopsAtLimit({ outcome, questions }: Observation, boundaries: readonly Boundary[]): boolean {
  return outcome === "interrupted" && questions.length === 0 && boundaries.at(-1)?.taken === stepLimit;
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
