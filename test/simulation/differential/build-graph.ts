// Builds a graph description in either library, using the builder API that they share.
import type { Case, GraphDescription, NodeDescription } from "./random-graphs.ts";

export interface State {
  log: string[];
  sum: number;
  last?: string;
  mark?: string;
  /** Present only in `Send` arguments. It is not a channel. */
  nested?: { readonly of: string; readonly at: readonly number[] };
}

/** The subset of the API that the test uses from both libraries. */
export interface Library {
  readonly START: string;
  readonly END: string;
  readonly Send: new (node: string, args: unknown) => unknown;
  readonly Command: new (fields: object) => unknown;
  readonly Overwrite: new (value: unknown) => unknown;
  readonly StateGraph: new (state: unknown) => Compiled;
  /** Returns the state annotation. */
  state(): unknown;
  interrupt(interruptIndex: string, context: unknown): unknown;
  saver(): unknown;
  /** Returns the `recursionLimit` that allows `count` supersteps. */
  limit(count: number, action: string): number;
  /** Returns true for a checkpoint that the other library lacks, such as the one before input is applied. */
  isExtra(source: string): boolean;
  /** Returns the commits since the previous call. Only agentmatic implements this. */
  commits?(saver: unknown): readonly Boundary[];
}

/** A committed superstep of the root graph or a subgraph. */
export interface Boundary {
  /** The node indexes from the root to the subgraph. */
  readonly path: readonly number[];
  readonly source: string;
  /** The nodes that ran in the superstep. For a state update, `compare` fills them in. */
  readonly ran: string[];
  readonly scheduled: readonly string[];
  /** The targets of scheduled `Send` tasks. */
  readonly sends: readonly string[];
  readonly deferred: readonly string[];
  readonly joins: Readonly<Record<string, readonly string[]>>;
  /** The number of supersteps that the run has taken in this graph. */
  readonly stepCount: number;
  readonly parent: Boundary | undefined;
}

// biome-ignore lint/suspicious/noExplicitAny: a graph or its builder, of either library
export type Compiled = any;

export const nameOf = (index: number): string => `n${index}`;

/** The nodes that each graph and its subgraphs have executed since the last observation. */
export const executions: WeakMap<object, string[]> = new WeakMap();

export function build(library: Library, { graph, before, after }: Case): Compiled {
  const names = (list: readonly number[]) => list.map(nameOf);
  const ran: string[] = [];
  const compiled = createBuilder(library, graph, "", ran).compile({
    checkpointer: library.saver(),
    ...(before.length > 0 ? { interruptBefore: names(before) } : {}),
    ...(after.length > 0 ? { interruptAfter: names(after) } : {}),
  });
  executions.set(compiled, ran);
  return compiled;
}

function createBuilder(library: Library, description: GraphDescription, prefix: string, ran: string[]): Compiled {
  const { nodes, edges, joins, conditions, sequence } = description;
  const { START, END } = library;
  const graph = new library.StateGraph(library.state());
  nodes.forEach((node, index) => {
    const name = nameOf(index);
    const options = {
      ends: node.goto.map(nameOf),
      ...(node.defer ? { defer: true } : {}),
      ...(node.retries
        ? { retryPolicy: { maxAttempts: 3, initialInterval: 1, jitter: false, retryOn: () => true, logWarning: false } }
        : {}),
      ...(node.handled ? { errorHandler: () => ({ log: [`${prefix}${name} handled`] }) } : {}),
    };
    if (node.subgraph)
      graph.addNode(name, createBuilder(library, node.subgraph, `${prefix}${name}/`, ran).compile(), { ends: [] });
    else graph.addNode(name, createNodeFunction(library, node, `${prefix}${name}`, ran), options);
  });
  const target = (index: number) => (index < 0 ? END : nameOf(index));
  const source = (index: number) => (index < 0 ? START : nameOf(index));
  for (const [from, to] of edges) graph.addEdge(source(from), target(to));
  for (const { from, to } of joins) graph.addEdge(from.map(nameOf), target(to));
  for (const { from, targets, sends } of conditions) {
    const path = (state: State) => {
      if (!sends) return target(targets[state.log.length % targets.length]!);
      // Limits the growth of cycles that contain `Send`.
      if (state.log.length > 12) return END;
      const real = targets.filter((index) => index >= 0);
      return real.length === 0
        ? END
        : real.map((index, at) => new library.Send(nameOf(index), sendArgs(state, source(from), at)));
    };
    graph.addConditionalEdges(source(from), path, [...new Set([...targets.map(target), END])]);
  }
  if (sequence > 0) {
    const names = Array.from({ length: sequence }, (_, index) => `s${index}`);
    graph.addSequence(names.map((name) => [name, ({ log }: State) => ({ log: [`${prefix}${name}(${log.length})`] })]));
    graph.addEdge(nameOf(nodes.length - 1), names[0]!);
  }
  return graph;
}

function sendArgs(state: State, from: string, at: number): State {
  return {
    ...state,
    last: `${state.last ? `${state.last}>` : ""}${from}.${at}`,
    nested: { of: from, at: [at, state.sum ?? 0] },
  };
}

function createNodeFunction(
  library: Library,
  node: NodeDescription,
  name: string,
  ran: string[],
): (state: State, context: unknown) => unknown {
  // Failures are counted per task, because the libraries start a node's tasks in different orders.
  const failures = new Map<string, number>();
  return (state, context) => {
    ran.push(name);
    const { nested } = state;
    const item = [state.last, nested && JSON.stringify(nested)].filter((part) => part !== undefined).join();
    const resumeValues: unknown[] = [];
    for (let interruptIndex = 0; interruptIndex < node.interrupts; interruptIndex++)
      resumeValues.push(library.interrupt(`${name}${item}?${interruptIndex}`, context));

    const failed = failures.get(item) ?? 0;
    if (node.fails === 9 || failed < node.fails) {
      failures.set(item, failed + 1);
      throw new Error(`${name} fails`);
    }
    const update: Partial<State> = {};
    const log = [`${name}(${state.log?.length ?? 0}${item && `,${item}`})${resumeValues.join("")}`];
    for (const write of node.writes) {
      if (write === "log") update.log = log;
      else if (write === "overwrite") update.log = new library.Overwrite(log) as string[];
      else if (write === "sum") update.sum = 1 + (state.log?.length ?? 0);
      else update[write] = `${name}:${state.sum ?? 0}`;
    }
    // `goto` applies only while the log is short, so that cycles terminate.
    const targets = node.goto.map((index, at) =>
      node.gotoSends ? new library.Send(nameOf(index), sendArgs(state, name, at)) : nameOf(index),
    );
    const goto = (state.log?.length ?? 0) > 10 ? [] : targets;
    return goto.length > 0 ? new library.Command({ update, goto }) : update;
  };
}
