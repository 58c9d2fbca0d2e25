/**
 * The setters of `AgentBuilder` that keep its type. The others are beside `Agent`, because the builder and the agent refer to
 * each other.
 */

import { parseMemoryScope } from "../../engine/graph/compiler/parse-memory-scope.ts";
import { parsePatches } from "../../engine/graph/compiler/parse-patches.ts";
import { parseReplayOption } from "../../engine/graph/compiler/parse-replay-option.ts";
import type { CleanupHandler, Migrate } from "../../engine/graph/execution-plan.ts";
import type { ContextWith } from "../../engine/graph/nodes/function-types.ts";
import type { Budget } from "../../engine/graph/nodes/node-context.ts";
import { type BreakerPolicy, checkBreaker } from "../../engine/policy/circuit-breaker.ts";
import { checkSharedLimit, type SharedModelLimit } from "../../engine/policy/rate-limit/limit-policy.ts";
import type { RetryPolicy } from "../../engine/policy/retry.ts";
import type { TimeoutPolicy } from "../../engine/policy/timeout.ts";
import { checkNames, invalid } from "../../errors.ts";
import type { Ports } from "../../ports.ts";
import { checkPrice, type Price } from "../../run/model-price.ts";
import { parseRuleNames } from "../../run/residency/rule.ts";
import type { ClusterBinding } from "../state-graph/binding-types.ts";
import type { StateGraphCompileOptions } from "../state-graph/state-graph.ts";
import { type ContextWindowOptions, readContextWindow } from "./context/context-window-options.ts";
import { checkModel, type LanguageModel } from "./model/ai-sdk-version-adapter.ts";
import { type CallSettings, callSettingNames, readCallSettings } from "./model/call-settings.ts";
import type { Download } from "./model/files/resolve-files.ts";
import { type AlternativeModel, readFallbacks } from "./model/retry/fallback-models.ts";
import { checkRateLimit, type RateLimitPolicy } from "./model/retry/provider-rate-limit.ts";
import { agentOptionHints, checkFunction, checkSystem, nodePolicies } from "./model-turn/model-settings.ts";
import type { Conversation, PrepareStep, StepInfo, SystemPrompt } from "./model-turn/prepare-step.ts";
import { type AgentState, agentNodes, type ReactAgentOptions } from "./react-agent.ts";
import { readToolSet, type ToolSet } from "./tools/read-tool-set.ts";
import type { RunTools } from "./tools/run-tools.ts";
import { checkRegionName } from "./tools/tool.ts";
import { checkBudgetOption } from "./usage/budget.ts";

type Saver = Exclude<NonNullable<StateGraphCompileOptions["checkpointer"]>, boolean>;

export class BaseAgentBuilder<Output, Context> {
  /** @internal */
  protected readonly options: Partial<ReactAgentOptions<Output>> & { readonly name: string };
  /** @internal */
  protected callSettings: CallSettings = {};

  constructor(name: string) {
    if (typeof name !== "string" || name === "") throw invalid("builder", "an agent needs a name");
    this.options = { name };
  }

  /**
   * Sets the model, from any AI SDK provider, and its call settings, such as `temperature`. Runs with a residency rule
   * require a `region` that the rule allows.
   */
  llm(model: LanguageModel, settings: CallSettings & { readonly region?: string } = {}): this {
    checkNames("llm.", requireObject(settings, "llm"), { ...callSettingNames, region: true }, agentOptionHints);
    this.callSettings = readCallSettings(settings, "llm.");
    const { region } = settings;
    checkRegionName(region, "llm.region");
    this.options.llm = checkModel(model, "llm");
    if (region === undefined) delete this.options.llmRegion;
    else this.options.llmRegion = region;
    return this;
  }

  /** Sets the models to try in order when the first one fails. Those outside the run's residency rule are skipped. */
  fallbacks(models: readonly (LanguageModel | AlternativeModel)[]): this {
    this.options.fallbacks = readFallbacks(models);
    return this;
  }

  /** Retries the whole model step, including its fallbacks. It changes the default of `maxRetries` to 0. */
  retryPolicy(retryPolicy: RetryPolicy | readonly RetryPolicy[]): this {
    Object.assign(this.options, nodePolicies({ retryPolicy: requireObject(retryPolicy, "retryPolicy") }, ""));
    return this;
  }

  /** Sets the timeout of one model step, in milliseconds or as a policy. Each fallback adds the same time again. */
  timeout(timeout: number | TimeoutPolicy): this {
    Object.assign(this.options, nodePolicies({ timeout }, ""));
    return this;
  }

  /** Sets a hook that can override the model, prompt, tools or call settings before each model call. */
  prepareStep(hook: (step: StepInfo, context: ContextWith<Context>) => ReturnType<PrepareStep>): this {
    checkFunction(hook, "prepareStep");
    this.options.prepareStep = hook as PrepareStep;
    return this;
  }

  /** Limits how much of the conversation is sent to the model. */
  contextWindow(options: ContextWindowOptions): this {
    readContextWindow(options);
    this.options.contextWindow = options;
    return this;
  }

  /** Fetches files whose URLs the model does not support. By default the agent never fetches a URL. */
  download(download: Download): this {
    checkFunction(download, "download");
    this.options.download = download;
    return this;
  }

  /**
   * Sets the tools that the model can call, from `tool()`, `mcpTools()` or the AI SDK. Their names must be unique. A function returns
   * the tools of each run, such as those of its user's MCP servers.
   */
  tools(tools: ToolSet | RunTools<ToolSet, Context>): this {
    this.options.tools = typeof tools === "function" ? (tools as RunTools<ToolSet>) : readToolSet(tools, "tools");
    return this;
  }

  /** Sets the system prompt: a string, or a function that builds one from the state and the node context. */
  system(system: string | ((state: Conversation, context: ContextWith<Context>) => string | Promise<string>)): this {
    if (system === undefined) throw invalid("system", "must be a string, or a function that returns one");
    checkSystem(system);
    this.options.system = system as SystemPrompt;
    return this;
  }

  /** Replaces the clock, timers, IDs, randomness and logger. */
  ports(ports: Ports): this {
    this.options.ports = requireObject(ports, "ports");
    return this;
  }

  /**
   * Sets the saver that persists threads. Every invocation then requires a `threadId`.
   *
   * A checkpointer alone has no recovery job: a killed run waits for the next call on its thread. `createApp` resumes it at startup.
   */
  checkpoint(saver: Saver): this {
    if (typeof saver?.commit !== "function") throw invalid("checkpoint", "must be a saver, such as new MemorySaver()");
    this.options.checkpointer = saver;
    return this;
  }

  /** Runs the agent on a cluster's workers. Without `checkpoint()`, the store comes from the environment. */
  cluster(config: ClusterBinding): this {
    if (typeof config?.runner !== "function") throw invalid("cluster", "must be a ClusterConfig");
    this.options.cluster = config;
    return this;
  }

  /** Keeps every run inside these zones or regions, such as `"eu"`. A call's own `residency` can only narrow them. */
  residency(rule: string | readonly string[]): this {
    this.options.residency = parseRuleNames(rule, "residency").regions;
    return this;
  }

  /** With `user`, every run that has a `user` keeps its memories private, regardless of the caller. With `tenant`, they are shared. */
  memoryScope(scope: "tenant" | "user"): this {
    Object.assign(this.options, parseMemoryScope(scope ?? null));
    return this;
  }

  /** @deprecated See `CompileOptions.replay`. */
  replay(mode: "named" | "strict"): this {
    Object.assign(this.options, parseReplayOption(mode ?? null));
    return this;
  }

  /**
   * Sets the region of this process, for an agent without a cluster. Defaults to `AGENTMATIC_REGION`. The model's region
   * is an option of `llm()`.
   */
  region(region: string): this {
    checkRegionName(region ?? "", "region");
    this.options.region = region;
    return this;
  }

  /**
   * Limits the supersteps per run (default 25). A model call takes one, and the tool calls of one response share one.
   */
  maxSteps(count: number): this {
    if (!Number.isInteger(count) || count < 1) throw invalid("maxSteps", "must be a whole number above 0");
    this.options.maxSteps = count;
    return this;
  }

  /**
   * Sets a breakpoint before "agent" (the model call), "tools", or every node ("*"). Resume with `invoke(null,
   * config)`.
   */
  interruptBefore(nodes: "*" | readonly string[]): this {
    this.options.interruptBefore = checkNodes(nodes, "interruptBefore");
    return this;
  }

  /** Sets a breakpoint after "agent" (the model call), "tools", or every node ("*"). */
  interruptAfter(nodes: "*" | readonly string[]): this {
    this.options.interruptAfter = checkNodes(nodes, "interruptAfter");
    return this;
  }

  /**
   * Interrupts a run before any superstep for which the predicate, given the state and the next nodes, returns true.
   */
  interruptBeforeWhen(predicate: (state: AgentState<Output>, next: readonly string[]) => boolean): this {
    if (typeof predicate !== "function") throw invalid("interruptBeforeWhen", "must be a function");
    this.options.interruptBeforeWhen = predicate;
    return this;
  }

  /** Suspends calls to the model after repeated failures. */
  circuitBreaker(policy: BreakerPolicy): this {
    checkBreaker("circuitBreaker", policy);
    this.options.circuitBreaker = policy;
    return this;
  }

  /**
   * Fails a run with `BudgetExceeded` before a model call that would exceed the budget. A per-run `budget` overrides
   * it.
   */
  budget(budget: Budget): this {
    checkBudgetOption(requireObject(budget, "budget"), "budget");
    this.options.budget = budget;
    return this;
  }

  /** Sets a handler that is called once when a run fails, times out or is cancelled, even during a wait. */
  cleanup(handler: CleanupHandler<AgentState>): this {
    if (typeof handler !== "function") throw invalid("cleanup", "must be a function");
    this.options.cleanup = handler;
    return this;
  }

  /** Sets the model's token prices, which a cost budget requires. */
  price(price: Price): this {
    checkPrice(requireObject(price, "price"), "price");
    this.options.price = price;
    return this;
  }

  /** Configures retries after rate-limit responses such as HTTP 429. `false` disables them. */
  rateLimit(policy: RateLimitPolicy | false): this {
    if (policy === undefined) throw invalid("rateLimit", "must be a rate limit policy object, or false");
    checkRateLimit(policy, "rateLimit");
    this.options.rateLimit = policy;
    return this;
  }

  /** Limits model requests and tokens per minute across all processes that share the store. */
  sharedLimit(limit: SharedModelLimit): this {
    if (limit === undefined) throw invalid("sharedLimit", "must be a limit policy, or a function that returns one");
    checkSharedLimit(limit, "sharedLimit");
    this.options.sharedLimit = limit;
    return this;
  }

  /**
   * Sets the version, which defaults to a hash of the graph's structure. The application and its workers must agree on
   * it, and also on the names and approval settings of the tools.
   */
  version(version: string): this {
    if (typeof version !== "string" || version === "") throw invalid("version", "must be a non-empty string");
    this.options.version = version;
    return this;
  }

  /** Changes the default version, to mark a change that it cannot see, such as one inside an approval function. */
  versionSalt(salt: string): this {
    if (typeof salt !== "string") throw invalid("versionSalt", "must be a string");
    this.options.versionSalt = salt;
    return this;
  }

  /** Lists the IDs that the tools may pass to `ctx.patched`. */
  patches(ids: readonly string[]): this {
    parsePatches({ ...this.options, patches: ids });
    this.options.patches = ids;
    return this;
  }

  /** Lists the patches whose old branch has been deleted. Keep their `ctx.patched` calls until you delete the ID. */
  retiredPatches(ids: readonly string[]): this {
    parsePatches({ ...this.options, retiredPatches: ids });
    this.options.retiredPatches = ids;
    return this;
  }

  /** Lists the tasks that a deploy has added to tools, and that replace no finished one. See `CompileOptions.addedTasks`. */
  addedTasks(names: readonly string[]): this {
    parsePatches({ addedTasks: names });
    this.options.addedTasks = names;
    return this;
  }

  /** Converts the threads of other versions. It runs on every read of one, so it must be pure and synchronous. */
  migrate(migrate: Migrate): this {
    checkFunction(migrate, "migrate");
    this.options.migrate = migrate;
    return this;
  }
}

function checkNodes(nodes: "*" | readonly string[], field: string): "*" | readonly string[] {
  if (nodes === "*") return nodes;
  if (!Array.isArray(nodes) || nodes.length === 0) throw invalid(field, 'must be a list of node names, or "*"');
  const unknown: unknown = nodes.find((name) => !agentNodes.includes(name));
  if (unknown === undefined) return [...nodes];
  throw invalid(field, `unknown node ${JSON.stringify(unknown)}; the agent's nodes are ${agentNodes.join(" and ")}`);
}

export function requireObject<T extends object>(value: T, field: string): T {
  if (typeof value === "object" && value !== null) return value;
  throw invalid(field, "must be an object");
}
