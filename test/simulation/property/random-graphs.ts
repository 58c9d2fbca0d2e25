// Generates deterministic graphs, whose result after a crash must equal that of an undisturbed run.
import fc from "fast-check";
import {
  Annotation,
  Command,
  type CompiledGraph,
  END,
  InMemoryCache,
  type NodeContext,
  Overwrite,
  Send,
  START,
  StateGraph,
} from "../../../src/mod.ts";
import type { EffectTracker } from "./effect-tracker.ts";

const kinds = [
  "plain",
  "interrupts",
  "fails",
  "handled",
  "calls",
  "interrupts between calls",
  "cached",
  "slow",
  "overwrites",
  "sends",
  "goto",
  "goto with sends",
  "goto in parent",
  "subgraph",
  "invokes",
] as const;

export type Kind = (typeof kinds)[number];

export interface NodeDescription {
  readonly kind: Kind;
  /** How many times the node interrupts, fails or calls. */
  readonly times: number;
  readonly isAsync: boolean;
  readonly defer: boolean;
  readonly subgraph: GraphDescription | null;
}

export interface GraphDescription {
  readonly nodes: readonly NodeDescription[];
  /** Each node's predecessor, or -1 for START. */
  readonly parents: readonly number[];
  /** Whether each node's incoming edge is conditional. */
  readonly conditional: readonly boolean[];
  /** A join of earlier nodes into the last. */
  readonly join: readonly number[] | null;
  /** Loops from the last node to the first until the log has this length. 0 disables the loop. */
  readonly roundUntil: number;
  readonly stopsBefore: number | null;
}

export function graphArb(depth: number): fc.Arbitrary<GraphDescription> {
  const node: fc.Arbitrary<NodeDescription> = fc
    .record({
      kind: fc.constantFrom<Kind[]>(...kinds, "plain"),
      times: fc.integer({ min: 1, max: 2 }),
      isAsync: fc.boolean(),
      defer: fc.integer({ min: 0, max: 9 }).map((n) => n === 0),
    })
    .chain((base): fc.Arbitrary<NodeDescription> => {
      const nests = base.kind === "subgraph" || base.kind === "invokes";
      if (!nests) return fc.constant({ ...base, subgraph: null });
      if (depth === 0) return fc.constant({ ...base, kind: "plain" as const, subgraph: null });
      return graphArb(depth - 1).map((subgraph) => ({ ...base, defer: false, subgraph }));
    });
  return fc.integer({ min: 1, max: depth === 0 ? 3 : 5 }).chain((size) =>
    fc.record({
      nodes: fc.array(node, { minLength: size, maxLength: size }),
      parents: fc.tuple(...Array.from({ length: size }, (_, index) => fc.integer({ min: -1, max: index - 1 }))),
      conditional: fc.array(fc.boolean(), { minLength: size, maxLength: size }),
      join:
        size < 3
          ? fc.constant(null)
          : fc.option(fc.uniqueArray(fc.nat(size - 2), { minLength: 2, maxLength: 3 }), { nil: null }),
      roundUntil: fc.constantFrom(0, 0, 0, 6),
      stopsBefore: fc.option(fc.nat(size - 1), { nil: null, freq: 4 }),
    }),
  );
}

interface State {
  readonly log: readonly string[];
}

const nameOf = (index: number): string => `n${index}`;

/** Builds a fresh graph, as a new process would. Only the effect tracker is shared. */
export function build(description: GraphDescription, tracker: EffectTracker): CompiledGraph {
  return graphOf(description, tracker, "random", []);
}

function graphOf(
  { nodes, parents, conditional, join, roundUntil, stopsBefore }: GraphDescription,
  tracker: EffectTracker,
  name: string,
  outer: readonly string[],
): CompiledGraph {
  const log = Annotation<readonly string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] });
  const sum = Annotation<number>({ reducer: (a, b) => a + b, default: () => 0 });
  const graph = new StateGraph({ log, sum, last: Annotation<string> });
  nodes.forEach((node, index) => {
    const { kind, defer } = node;
    const path = `${name}/${nameOf(index)}`;
    const later = nodes.map((_, at) => nameOf(at)).slice(index + 1);
    const subgraph = node.subgraph && graphOf(node.subgraph, tracker, path, kind === "subgraph" ? later : []);
    if (subgraph && kind === "subgraph") graph.addNode(nameOf(index), subgraph, { defer, ends: later });
    else {
      graph.addNode(nameOf(index), createTrackedNode(node, { path, subgraph, later, outer, tracker }), {
        defer,
        ends: kind === "goto" || kind === "goto with sends" ? later : [],
        ...(kind === "fails" ? { retryPolicy: { maxAttempts: 3, initialInterval: 1, retryOn: () => true } } : {}),
        ...(kind === "handled" ? { errorHandler: () => ({ log: [`${path} handled`] }) } : {}),
        ...(kind === "cached" ? { cachePolicy: true } : {}),
      });
    }
  });
  parents.forEach((parent, index) => {
    const from = parent < 0 ? START : nameOf(parent);
    if (parent >= 0 && nodes[parent]!.kind === "sends") {
      graph.addConditionalEdges(from, (state: State) => createSends(state, nameOf(index)), [nameOf(index)]);
    } else if (conditional[index]) {
      const path = ({ log: { length } }: State) => (length % 3 === 2 ? END : nameOf(index));
      graph.addConditionalEdges(from, path, [nameOf(index), END]);
    } else graph.addEdge(from, nameOf(index));
  });
  if (join) graph.addEdge(join.map(nameOf), nameOf(nodes.length - 1));
  if (roundUntil > 0) {
    const back = ({ log: { length } }: State) => (length < roundUntil ? nameOf(0) : END);
    graph.addConditionalEdges(nameOf(nodes.length - 1), back, [nameOf(0), END]);
  }
  const stops = name === "random" && stopsBefore !== null ? { interruptBefore: [nameOf(stopsBefore)] } : {};
  const cache = new InMemoryCache();
  return graph.compile({ name, cache, maxSteps: 30, fanOutMax: 200, ...stops }) as unknown as CompiledGraph;
}

function createSends({ log }: State, node: string): readonly Send[] {
  return [0, 1].map((at) => new Send(node, { log: [...log, `item ${at}`] }));
}

interface NodeEnvironment {
  readonly path: string;
  readonly subgraph: CompiledGraph | null;
  /** The nodes after this one. `outer` lists the nodes after this subgraph in its parent. */
  readonly later: readonly string[];
  readonly outer: readonly string[];
  readonly tracker: EffectTracker;
}

function createTrackedNode(node: NodeDescription, environment: NodeEnvironment) {
  const run = createNodeFunction(node, environment);
  return async (state: State, ctx: NodeContext) => {
    const returned = await run(state, ctx);
    if (node.kind !== "cached" && node.kind !== "goto in parent") environment.tracker.recordTaskEnd(ctx);
    return returned;
  };
}

function createNodeFunction(
  { kind, times, isAsync }: NodeDescription,
  { path, subgraph, later, outer, tracker }: NodeEnvironment,
) {
  return async (state: State, ctx: NodeContext) => {
    const { log } = state;
    if (isAsync) await Promise.resolve();
    const results: unknown[] = [log.length];
    // Cached nodes are not tracked, because the cache is per process and a new process runs them again.
    if (kind !== "cached") tracker.recordEffect(ctx, "runs");
    const call = async (at: number) => {
      const run = async (n: number) => {
        tracker.recordEffect(ctx, `call ${n}`);
        return n * 2;
      };
      const result = await ctx.task(`call ${at}`, run, at);
      tracker.recordReturn(ctx, `call ${at}`);
      return result;
    };
    const interrupt = (at: number) => results.push(ctx.interrupt(`${path}?${at}`));
    if (kind === "interrupts") for (let at = 0; at < times; at++) interrupt(at);
    if (kind === "fails" && ctx.retryAttempt <= times) throw new Error(`${path} fails`);
    if (kind === "handled") throw new Error(`${path} fails permanently`);
    if (kind === "slow") {
      const sinceMs = ctx.ports.clock.monotonicMs();
      await new Promise<void>((done) => void ctx.ports.timers.after(times * 10, done));
      tracker.checkSiblingsStored(ctx, sinceMs);
    }
    if (kind === "calls") {
      results.push(...(isAsync ? await Promise.all([call(1), call(2)]) : [await call(1), await call(2)]));
    }
    if (kind === "interrupts between calls") {
      results.push(await call(1));
      interrupt(0);
      results.push(await call(2));
    }
    if (subgraph) results.push(((await ctx.invoke(subgraph, { log: [path] })) as State).log.length);
    const entries = [`${path}(${results.join()})`];
    const update = {
      // The log must not shrink, because loops end by its length.
      log: kind === "overwrites" ? new Overwrite([...log, ...entries]) : entries,
      ...(times === 2 ? { sum: log.length } : {}),
      ...(times === 2 && kind === "plain" ? { last: path } : {}),
    };
    // The growing log guarantees that `goto` jumps terminate.
    if (log.length > 8) return update;
    if (kind === "goto") return new Command({ update, goto: later.slice(0, times) });
    if (kind === "goto with sends")
      return new Command({ update, goto: later.slice(0, 1).flatMap((to) => createSends(state, to)) });
    if (kind === "goto in parent" && outer.length > 0) {
      return new Command({ update: { log: entries }, goto: outer.slice(0, times), graph: Command.PARENT });
    }
    return update;
  };
}
