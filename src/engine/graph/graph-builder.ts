/**
 * Collects nodes and edges and compiles them to a plan. `StateGraph` extends this builder to produce a runnable graph.
 */
import { invalid } from "../../errors.ts";
import { compilePlan } from "./compiler/compile-plan.ts";
import {
  type BranchDraft,
  type CompileOptions,
  type EdgeDraft,
  type NodeDraft,
  nodeDefinitionError,
  type PolicyDraft,
} from "./compiler/graph-draft.ts";
import { END, type PathFunction, type Plan, START } from "./execution-plan.ts";
import {
  draftNode,
  type NodeDefaults,
  type NodeOptions,
  type NodeWithProgress,
  type Path,
  parseNodePolicies,
} from "./node-options.ts";
import type { Settings } from "./nodes/function-types.ts";
import type { Nestable } from "./nodes/node-context.ts";
import type { AddNodes, CheckedEdges, EdgeEnd } from "./nodes/node-name-types.ts";
import { isStandardSchema } from "./standard-schema.ts";
import type { ChannelSpec, StateOf } from "./state/channels.ts";
import {
  channelSpec,
  type GraphOptions,
  parseGraphInit,
  parseStateSubset,
  type SpecOf,
  type StateInit,
} from "./state/parse-state-definition.ts";

/** A node function, or a subgraph that shares the channels whose names match the parent's. */
type Runnable<S extends ChannelSpec, Context> = NodeWithProgress<S, StateOf<S>, Context> | Nestable;
type Entry<S extends ChannelSpec, Context, Name extends string> = readonly [
  name: Name,
  run: Runnable<S, Context>,
  options?: NodeOptions<S, Context>,
];
/** Nodes as an object keyed by name, or as `[name, node, options]` tuples. */
export type NodeList<S extends ChannelSpec, Context = Settings, Name extends string = string> =
  | Readonly<Record<Name, Runnable<S, Context>>>
  | readonly Entry<S, Context, Name>[];
/** The possible targets of a conditional edge: node names, or a map from routing results to node names. */
export type Targets<Name extends string = string> = readonly Name[] | Readonly<Record<string, Name>>;

export class GraphBuilder<S extends ChannelSpec, Context = Settings> {
  readonly #spec: S;
  readonly #options: GraphOptions;
  readonly #nodes: Map<string, NodeDraft> = new Map();
  readonly #edges: EdgeDraft[] = [];
  readonly #branches: BranchDraft[] = [];
  #defaults: PolicyDraft = {};

  /** Accepts a state definition or `{ state, input, output, context }`. Throws `InvalidArgument` if it is invalid. */
  constructor(init: unknown, options: unknown = {}) {
    const read = parseGraphInit(init, options);
    this.#spec = channelSpec("state", read.state) as S;
    this.#options = read.options;
  }

  /**
   * Adds one or more nodes. A node is a function that returns a state update, or a compiled subgraph.
   *
   * @throws `InvalidGraph` if the name is taken or reserved, or an option is invalid.
   * @example
   * ```ts
   * builder.addNode("increment", ({ count }) => ({ count: count + 1 }), { retryPolicy: { maxAttempts: 5 } });
   * ```
   */
  addNode<I extends StateInit, Name extends string = string>(
    name: Name,
    run: NodeWithProgress<S, StateOf<SpecOf<I>>, Context> | Nestable,
    options: NodeOptions<S, Context> & { input: I },
  ): AddNodes<this, Name>;
  addNode<const K extends readonly (keyof S & string)[], Name extends string = string>(
    name: Name,
    run: NodeWithProgress<S, Pick<StateOf<S>, K[number]>, Context> | Nestable,
    options: NodeOptions<S, Context> & { input: K },
  ): AddNodes<this, Name>;
  addNode<Input = StateOf<S>, Name extends string = string>(
    name: Name,
    run: NodeWithProgress<S, Input, Context> | Nestable,
    options?: NodeOptions<S, Context>,
  ): AddNodes<this, Name>;
  addNode<Name extends string>(nodes: NodeList<S, Context, Name>): AddNodes<this, Name>;
  addNode(nodes: NodeList<S, Context>): this;
  addNode(first: unknown, run?: unknown, options: unknown = {}): this {
    if (typeof first !== "object" || first === null) this.#add(first, run, options);
    else
      for (const [name, runnable, nodeOptions] of entriesOf("addNode", first)) this.#add(name, runnable, nodeOptions);
    return this;
  }

  /** Adds nodes and an edge from each to the next. */
  addSequence<Name extends string>(nodes: NodeList<S, Context, Name>): AddNodes<this, Name>;
  addSequence(nodes: NodeList<S, Context>): this;
  addSequence(nodes: NodeList<S, Context>): this {
    let previous: string | undefined;
    for (const [name, run, options] of entriesOf("addSequence", nodes)) {
      this.#add(name, run, options);
      if (previous !== undefined) this.addEdge(previous, name);
      previous = name;
    }
    return this;
  }

  /**
   * Makes a misspelt node name in the edges that follow a type error. Only nodes that were added earlier in the same
   * chain of calls are known. It does nothing at run time, where `compile` checks all names.
   */
  checkNodeNames<Builder>(this: Builder): CheckedEdges<Builder, Path<S, Context>> {
    // With the polymorphic `this` type, builders that have different nodes would not be assignable to each other.
    return this as never;
  }

  /** Adds an edge. With several sources it is a join: the target runs after all of them have finished. */
  addEdge(from: EdgeEnd<this> | readonly EdgeEnd<this>[], to: EdgeEnd<this>): this {
    if (typeof from !== "string" && !(Array.isArray(from) && from.every((name) => typeof name === "string")))
      throw invalid("from", "must be a node's name or a list of them");
    if (typeof to !== "string") throw invalid("to", "must be a node's name");
    this.#edges.push({ from: typeof from === "string" ? [from] : [...new Set(from)], to });
    return this;
  }

  /**
   * Adds an edge whose targets `path` chooses after `from` has run. `path` returns a node name, `END`, a `Send`, a key
   * of `targets`, or an array of these. `targets` restricts the names, but a `Send` may address any node.
   *
   * @example
   * ```ts
   * builder.addConditionalEdges("review", ({ approved }) => (approved ? END : "revise"), ["revise", END]);
   * ```
   */
  addConditionalEdges(from: EdgeEnd<this>, path: Path<S, Context>, targets?: Targets<EdgeEnd<this>>): this;
  addConditionalEdges(edge: {
    readonly source: string;
    readonly path: Path<S, Context>;
    readonly pathMap?: Targets;
  }): this;
  addConditionalEdges(first: unknown, given?: unknown, map?: unknown): this {
    const edge =
      typeof first === "object" && first !== null
        ? (first as { source: unknown; path: unknown; pathMap?: unknown })
        : { source: first, path: given, pathMap: map };
    const { source: from, path, pathMap: targets } = edge;
    if (typeof from !== "string") throw invalid("source", "must be a node's name");
    if (typeof path !== "function")
      throw nodeDefinitionError(from, "a conditional edge needs a function", { field: "path" });
    if (targets !== undefined && !isTargets(targets))
      throw nodeDefinitionError(from, "targets must be a list or a map of node names", { field: "targets" });
    const names = Array.isArray(targets) ? Object.fromEntries(targets.map((name) => [name, name])) : targets;
    this.#branches.push({ from, path: path as PathFunction, ...(names ? { targets: { ...names } } : {}) });
    return this;
  }

  /** Sets default policies for all nodes, including those already added. Repeated calls are merged. */
  setNodeDefaults(defaults: NodeDefaults<S, Context>): this {
    if (typeof defaults !== "object" || defaults === null)
      throw invalid("setNodeDefaults", "takes an object of policies");
    this.#defaults = { ...this.#defaults, ...parseNodePolicies("*", defaults as NodeOptions) };
    return this;
  }

  /** Shorthand for `addEdge(START, node)`. */
  setEntryPoint(node: EdgeEnd<this>): this {
    return this.addEdge(START, node);
  }

  /** Shorthand for `addConditionalEdges(START, path, targets)`. */
  setConditionalEntryPoint(path: Path<S, Context>, targets?: Targets<EdgeEnd<this>>): this {
    return this.addConditionalEdges(START, path, targets);
  }

  /** Shorthand for `addEdge(node, END)`. */
  setFinishPoint(node: EdgeEnd<this>): this {
    return this.addEdge(node, END);
  }

  /**
   * Validates the graph and returns its execution plan.
   *
   * @throws `InvalidGraph` if the structure is invalid, or `InvalidArgument` if an option is.
   */
  plan(options: CompileOptions = {}): Plan {
    const { input, output, context } = this.#options;
    const draft = {
      spec: this.#spec,
      nodes: [...this.#nodes.values()],
      edges: this.#edges,
      branches: this.#branches,
      defaults: this.#defaults,
      ...(input === undefined ? {} : { input: parseStateSubset("input", input) }),
      ...(output === undefined ? {} : { output: parseStateSubset("output", output) }),
      ...(isStandardSchema(context) ? { contextSchema: context } : {}),
    };
    return compilePlan(draft, options);
  }

  #add(name: unknown, run: unknown, options: unknown): void {
    const draft = draftNode(name, run, (options ?? {}) as NodeOptions);
    if (this.#nodes.has(draft.name))
      throw nodeDefinitionError(draft.name, "a node with this name already exists", { reason: "duplicate" });
    this.#nodes.set(draft.name, draft);
  }
}

function entriesOf(method: string, nodes: unknown): readonly (readonly [string, unknown, unknown?])[] {
  if (typeof nodes !== "object" || nodes === null)
    throw invalid(method, "takes a list of nodes or an object of them", "not-a-collection");
  const list: readonly unknown[] = Array.isArray(nodes) ? nodes : Object.entries(nodes);
  if (list.length === 0) throw invalid(method, "requires at least one node", "empty");
  for (const entry of list)
    if (!Array.isArray(entry)) throw invalid(method, "takes nodes as [name, function, options]", "malformed-entry");
  return list as readonly (readonly [string, unknown, unknown?])[];
}

function isTargets(value: unknown): value is Targets {
  if (typeof value !== "object" || value === null) return false;
  return Object.values(value).every((name) => typeof name === "string");
}
