// Generates graphs and actions as plain data, which can be printed, shrunk and built in both libraries.
import fc from "fast-check";

/** `log` and `sum` have reducers, and `last` and `mark` keep the last value. `overwrite` replaces `log`. */
export type Write = "log" | "sum" | "last" | "mark" | "overwrite";

/** A conditional edge. It routes by `log.length % targets.length`, so it depends only on the state. */
export interface Condition {
  readonly from: number;
  readonly targets: readonly number[];
  /** Returns a `Send` for every target instead of choosing one. */
  readonly sends: boolean;
}

export interface NodeDescription {
  readonly writes: readonly Write[];
  /** How many times the node throws before it succeeds. 9 means always. */
  readonly fails: number;
  /** How many times the node interrupts. */
  readonly interrupts: number;
  /** The targets of the node's `Command`, in addition to its edges. */
  readonly goto: readonly number[];
  /** Wraps the `goto` targets in `Send`. */
  readonly gotoSends: boolean;
  readonly defer: boolean;
  readonly retries: boolean;
  readonly handled: boolean;
  /** Runs in place of the node function. */
  readonly subgraph: GraphDescription | null;
}

export interface GraphDescription {
  readonly nodes: readonly NodeDescription[];
  /** Pairs of node indexes. -1 means START as a source and END as a target. */
  readonly edges: readonly (readonly [from: number, to: number])[];
  readonly joins: readonly { readonly from: readonly number[]; readonly to: number }[];
  readonly conditions: readonly Condition[];
  /** The length of a sequence that follows the last node, or 0 for none. */
  readonly sequence: number;
}

export type Action =
  | { readonly kind: "input"; readonly item: string }
  | { readonly kind: "resume" }
  | { readonly kind: "continue" }
  | { readonly kind: "update"; readonly as: number }
  | { readonly kind: "fork"; readonly back: number };

export interface Case {
  readonly graph: GraphDescription;
  readonly before: readonly number[];
  readonly after: readonly number[];
  readonly actions: readonly Action[];
}

const writes: readonly Write[] = ["log", "log", "log", "log", "log", "sum", "sum", "sum", "last", "mark", "overwrite"];

function nodeArb(size: number, depth: number): fc.Arbitrary<NodeDescription> {
  // Only the largest number is true, so shrinking removes the feature.
  const rare = (weight: number) => fc.nat(weight).map((n) => n === weight);
  return fc.record({
    writes: fc
      .uniqueArray(fc.constantFrom(...writes), { maxLength: 3 })
      .map((all) => (all.includes("overwrite") ? all.filter((write) => write !== "log") : all)),
    fails: fc.constantFrom(0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 1, 9),
    interrupts: fc.constantFrom(0, 0, 0, 0, 0, 0, 0, 0, 1, 1, 2),
    goto: rare(5).chain((has) =>
      has ? fc.uniqueArray(fc.nat(size - 1), { minLength: 1, maxLength: 2 }) : fc.constant<number[]>([]),
    ),
    gotoSends: rare(2),
    defer: rare(9),
    retries: rare(3),
    handled: rare(6),
    subgraph:
      depth > 0 ? rare(6).chain((has) => (has ? graphArb(3, depth - 1) : fc.constant(null))) : fc.constant(null),
  });
}

/** Every node has an edge from START or an earlier node, because both libraries reject unreachable nodes. */
export function graphArb(max: number, depth: number): fc.Arbitrary<GraphDescription> {
  return fc.integer({ min: 1, max: max }).chain((size) =>
    fc
      .record({
        nodes: fc.array(nodeArb(size, depth), { minLength: size, maxLength: size }),
        tree: fc.array(fc.nat(), { minLength: size, maxLength: size }),
        more: fc.array(fc.tuple(fc.nat(size - 1), fc.integer({ min: -1, max: size - 1 })), { maxLength: 3 }),
        joins: fc.array(
          fc.record({ from: fc.uniqueArray(fc.nat(size - 1), { minLength: 2, maxLength: 3 }), to: fc.nat(size - 1) }),
          { maxLength: size > 2 ? 1 : 0 },
        ),
        conditions: fc.uniqueArray(
          fc.record({
            from: fc.integer({ min: -1, max: size - 1 }),
            targets: fc.uniqueArray(fc.integer({ min: -1, max: size - 1 }), { minLength: 1, maxLength: 3 }),
            sends: fc.boolean(),
          }),
          // LangGraph.js allows one unnamed conditional edge per node.
          { maxLength: 2, selector: ({ from }) => from },
        ),
        sequence: fc.constantFrom(0, 0, 0, 0, 0, 2, 3),
        allowCycles: fc.boolean(),
      })
      .map(({ nodes, tree, more, joins, conditions, sequence, allowCycles }) => {
        const edges = new Map<string, readonly [number, number]>();
        const add = (from: number, to: number) => edges.set(`${from}>${to}`, [from, to]);
        for (const [index, value] of tree.entries()) add(index === 0 ? -1 : (value % (index + 1)) - 1, index);
        for (const [from, to] of more) add(from, to);
        return limitFanOut({ nodes, sequence, edges: [...edges.values()], joins, conditions }, allowCycles);
      }),
  );
}

/**
 * Prevents exponential fan-out. A `Send` may only target later nodes. A graph with cycles sends one task at a time, and
 * a graph that sends more has no backward edges.
 */
function limitFanOut(graph: GraphDescription, allowCycles: boolean): GraphDescription {
  const forward = (from: number, targets: readonly number[], max: number) =>
    targets.filter((target) => target < 0 || target > from).slice(0, max);
  const max = allowCycles ? 1 : 2;
  const nodes = graph.nodes.map((node, index) =>
    node.gotoSends ? { ...node, goto: allowCycles ? [] : forward(index, node.goto, max) } : node,
  );
  const conditions = graph.conditions
    .map((condition) =>
      condition.sends ? { ...condition, targets: forward(condition.from, condition.targets, max) } : condition,
    )
    .filter(({ targets }) => targets.length > 0);
  const hasSends =
    nodes.some(({ gotoSends, goto }) => gotoSends && goto.length > 0) || conditions.some(({ sends }) => sends);
  if (allowCycles || !hasSends) return { ...graph, nodes, conditions };
  const later = (from: number, targets: readonly number[]) => forward(from, targets, targets.length);
  return {
    ...graph,
    nodes: nodes.map((node, index) => ({ ...node, goto: later(index, node.goto) })),
    edges: graph.edges.filter(([from, to]) => to < 0 || to > from),
    joins: graph.joins.filter(({ from, to }) => from.every((source) => to > source)),
    conditions: conditions
      .map((condition) => ({ ...condition, targets: later(condition.from, condition.targets) }))
      .filter(({ targets }) => targets.length > 0),
  };
}

const actionArb: fc.Arbitrary<Action> = fc.oneof(
  { weight: 4, arbitrary: fc.constant<Action>({ kind: "resume" }) },
  { weight: 3, arbitrary: fc.constant<Action>({ kind: "continue" }) },
  { weight: 2, arbitrary: fc.constantFrom("x", "y").map((item): Action => ({ kind: "input", item })) },
  { weight: 2, arbitrary: fc.nat(4).map((as): Action => ({ kind: "update", as })) },
  { weight: 1, arbitrary: fc.integer({ min: 1, max: 3 }).map((back): Action => ({ kind: "fork", back })) },
);

export const caseArb: fc.Arbitrary<Case> = graphArb(5, 1).chain((graph) =>
  fc.record({
    graph: fc.constant(graph),
    before: breakpoints(graph),
    after: breakpoints(graph),
    actions: fc.array(actionArb, { maxLength: 4 }),
  }),
);

function breakpoints({ nodes }: GraphDescription): fc.Arbitrary<readonly number[]> {
  const some = fc.uniqueArray(fc.nat(nodes.length - 1), { minLength: 1, maxLength: 1 });
  return fc.integer({ min: 0, max: 7 }).chain((n) => (n === 0 ? some : fc.constant<number[]>([])));
}
