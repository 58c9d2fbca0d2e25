/** Node types and options, and their validation. */

import { AgentmaticError, checkNames, invalid, type OptionNames } from "../../errors.ts";
import { type CachePolicy, checkCache } from "../policy/cache.ts";
import { type BreakerPolicy, checkBreaker } from "../policy/circuit-breaker.ts";
import type { NodeErrorInfo } from "../policy/node-error-info.ts";
import { checkSharedLimit, type SharedModelLimit } from "../policy/rate-limit/limit-policy.ts";
import { checkRetry, type RetryPolicy } from "../policy/retry.ts";
import { readTimeout, type TimeoutPolicy } from "../policy/timeout.ts";
import { graphError, type NodeDraft, nodeDefinitionError, type PolicyDraft } from "./compiler/graph-draft.ts";
import { END, type ErrorHandler, type NodeFunction, type Plan, START } from "./execution-plan.ts";
import type {
  ContextWith,
  LogContext,
  NodeResult,
  NodeRunContext,
  PatchContext,
  PathCall,
  ProgressContext,
  Settings,
  UsageContext,
} from "./nodes/function-types.ts";
import type { Nestable } from "./nodes/node-context.ts";
import type { ChannelSpec, StateOf, UpdateFor } from "./state/channels.ts";
import { type PartInit, parseStateSubset } from "./state/parse-state-definition.ts";

/** The values that a node may return. */
export type NodeReturn<S extends ChannelSpec> = NodeResult<UpdateFor<S>>;

/** A node function, which receives the state and a context and returns an update, a `Command` or a `Send`. */
export type Node<S extends ChannelSpec, Input = StateOf<S>, Context = Settings> = (
  state: Input,
  context: NodeRunContext<Context>,
) => NodeReturn<S> | Promise<NodeReturn<S>>;

/** What `addNode` accepts: a `Node`, or a function that also reports progress. */
export type NodeWithProgress<S extends ChannelSpec, Input, Context> = (
  state: Input,
  context: NodeRunContext<Context> & ProgressContext & PatchContext & LogContext & UsageContext,
) => NodeReturn<S> | Promise<NodeReturn<S>>;

/** The routing function of a conditional edge. */
export type Path<S extends ChannelSpec, Context = Settings> = PathCall<StateOf<S>, Context>;

/** Policies that can be set per node, or for all nodes with `setNodeDefaults()`. */
export interface NodeDefaults<S extends ChannelSpec = ChannelSpec, Context = Settings> {
  /** Retries a failed node under the first policy that matches the error. There are no retries by default. */
  retryPolicy?: RetryPolicy | readonly RetryPolicy[];
  /** The timeout per attempt, in milliseconds or as a policy. */
  timeout?: number | TimeoutPolicy;
  /** Caches the node's result by its input. `true` caches without expiry. */
  cachePolicy?: CachePolicy | boolean;
  /** Called after the last attempt fails. Its result replaces the node's, and the node's edges are not followed. */
  errorHandler?: (
    state: StateOf<S>,
    failure: NodeErrorInfo,
    context: ContextWith<Context>,
  ) => NodeReturn<S> | Promise<NodeReturn<S>>;
}

/** Options for `addNode`. */
export interface NodeOptions<S extends ChannelSpec = ChannelSpec, Context = Settings> extends NodeDefaults<S, Context> {
  /** The nodes that this node may route to with `Command.goto`. Used for the reachability check and diagrams. */
  ends?: readonly string[];
  /** The channels that this node writes. Declaring them lets `compile()` detect conflicting parallel writes. */
  writes?: readonly string[];
  /**
   * Restricts the node's input to some channels, given as names or a state definition. Channels missing from the state
   * are added as private channels. A schema also validates the input. Defaults to the whole state.
   */
  input?: PartInit;
  /** Delays the node until no other nodes are scheduled. Default false. */
  defer?: boolean;
  /** Declares the subgraph (at most one) that the function invokes, for state inspection, diagrams and versioning. */
  subgraphs?: readonly Nestable[];
  /** Rejects calls for a while after repeated failures. */
  circuitBreaker?: BreakerPolicy;
  /**
   * A rate limit shared by all processes on the store, or a function that selects one. Each attempt waits for capacity. A workflow
   * does not count again when it wakes.
   */
  sharedLimit?: SharedModelLimit;
  /** Free-form annotations for documentation and diagrams. */
  metadata?: Readonly<Record<string, unknown>>;
}

const names: OptionNames<NodeOptions> = {
  retryPolicy: true,
  timeout: true,
  cachePolicy: true,
  errorHandler: true,
  ends: true,
  writes: true,
  input: true,
  defer: true,
  subgraphs: true,
  circuitBreaker: true,
  sharedLimit: true,
  metadata: true,
};

/** Validates and normalizes the arguments of `addNode`. Throws `InvalidGraph`. */
export function draftNode(name: unknown, run: unknown, options: NodeOptions): NodeDraft {
  if (typeof name !== "string" || name === "") throw graphError(String(name), "a node needs a name");
  if (name === START || name === END) throw graphError(name, "this name is reserved");
  if (/[\n|#:]/.test(name)) throw graphError(name, "a name may not contain a line break or any of | # :");
  if (typeof options !== "object" || options === null)
    throw nodeDefinitionError(name, "its options must be an object", { field: "options" });
  const subgraph = isNestable(run) ? { plan: run.plan as Plan, state: run.subgraphState } : undefined;
  if (!subgraph && typeof run !== "function") {
    const hint =
      typeof (run as { compile?: unknown } | null)?.compile === "function" ? "; compile() this one first" : "";
    throw nodeDefinitionError(name, `a node must be a function or a compiled graph${hint}`, { reason: "not-runnable" });
  }
  const { ends = [], writes = [], input, defer = false, metadata } = options;
  for (const [field, list] of Object.entries({ ends, writes })) {
    if (!Array.isArray(list) || !list.every((entry) => typeof entry === "string"))
      throw graphError(name, `${field} must be a list of names`);
  }
  if (typeof defer !== "boolean") throw graphError(name, "defer must be true or false");
  if (metadata !== undefined && (typeof metadata !== "object" || metadata === null))
    throw graphError(name, "metadata must be an object");
  return {
    name,
    run: subgraph ? subgraphPlaceholder : (run as NodeFunction),
    ends: [...ends],
    writes: [...writes],
    defer,
    ...(input === undefined ? {} : { input: withNodeErrors(name, () => parseStateSubset("input", input)) }),
    ...parseNodePolicies(name, options),
    ...(subgraph ? { subgraph } : parseCalledSubgraph(name, options.subgraphs)),
    ...(metadata ? { metadata } : {}),
  };
}

/** Validates and normalizes a node's policies. Throws `InvalidGraph`. */
export function parseNodePolicies(name: string, options: NodeOptions): PolicyDraft {
  const { retryPolicy, timeout, cachePolicy, circuitBreaker, sharedLimit, errorHandler } = options;
  return withNodeErrors(name, () => {
    checkNames("", options, names);
    const retry = retryPolicy === undefined ? undefined : Array.isArray(retryPolicy) ? [...retryPolicy] : [retryPolicy];
    for (const policy of retry ?? []) checkRetry("retryPolicy", policy);
    if (cachePolicy !== undefined && typeof cachePolicy !== "boolean") checkCache("cachePolicy", cachePolicy);
    if (circuitBreaker !== undefined) checkBreaker("circuitBreaker", circuitBreaker);
    checkSharedLimit(sharedLimit, "sharedLimit");
    if (errorHandler !== undefined && typeof errorHandler !== "function")
      throw invalid("errorHandler", "must be a function");
    return {
      ...(retry ? { retry } : {}),
      ...(timeout === undefined ? {} : { timeout: readTimeout("timeout", timeout) }),
      ...(cachePolicy === undefined ? {} : { cache: cachePolicy === true ? {} : cachePolicy }),
      ...(circuitBreaker ? { breaker: circuitBreaker } : {}),
      ...(sharedLimit ? { limit: sharedLimit } : {}),
      ...(errorHandler ? { onError: errorHandler as ErrorHandler } : {}),
    };
  });
}

/** Rethrows validation errors as `InvalidGraph` errors that name the node. */
function withNodeErrors<T>(name: string, read: () => T): T {
  try {
    return read();
  } catch (thrown) {
    const { message, details } = AgentmaticError.from(thrown);
    throw nodeDefinitionError(name, message, details);
  }
}

function parseCalledSubgraph(name: string, graphs: unknown): Pick<NodeDraft, "subgraph"> {
  if (graphs === undefined) return {};
  if (!Array.isArray(graphs) || !graphs.every(isNestable)) throw graphError(name, "subgraphs must be a list of graphs");
  const [first, ...others] = graphs;
  // Subgraph calls are identified only by position, so a checkpoint could not be matched to one of several graphs.
  if (others.length > 0)
    throw graphError(name, "subgraphs may list only one graph; call each additional graph from a separate node");
  return first ? { subgraph: { plan: first.plan as Plan, state: first.subgraphState, called: true } } : {};
}

function isNestable(value: unknown): value is Nestable {
  if (typeof value !== "object" || value === null || !("plan" in value) || !("subgraphState" in value)) return false;
  const { plan } = value as { plan: Partial<Plan> | null };
  return typeof plan === "object" && plan?.nodes instanceof Map && plan.channels instanceof Map;
}

function subgraphPlaceholder(): never {
  throw new AgentmaticError(
    "Internal",
    "A subgraph node must be executed by the engine; its run() placeholder cannot be called",
  );
}
