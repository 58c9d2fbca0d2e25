/** The model options that all prebuilt agents share, and their validation. */

import type { NodeOptions } from "../../../engine/graph/node-options.ts";
import type { Budget } from "../../../engine/graph/nodes/node-context.ts";
import { type BreakerPolicy, checkBreaker } from "../../../engine/policy/circuit-breaker.ts";
import { checkSharedLimit, type SharedModelLimit } from "../../../engine/policy/rate-limit/limit-policy.ts";
import { checkRetry, type RetryPolicy } from "../../../engine/policy/retry.ts";
import { readTimeout, type TimeoutPolicy } from "../../../engine/policy/timeout.ts";
import { invalid, type OptionNames } from "../../../errors.ts";
import { checkPrice, type Price } from "../../../run/model-price.ts";
import { compileOptionNames, type StateGraphCompileOptions } from "../../state-graph/state-graph.ts";
import { type ContextWindowOptions, readContextWindow } from "../context/context-window-options.ts";
import { checkModel, type LanguageModel } from "../model/ai-sdk-version-adapter.ts";
import { type CallSettings, callSettingNames, readCallSettings } from "../model/call-settings.ts";
import type { Download } from "../model/files/resolve-files.ts";
import { type AlternativeModel, readFallbacks, toStepTimeout } from "../model/retry/fallback-models.ts";
import { checkRateLimit, type RateLimitPolicy } from "../model/retry/provider-rate-limit.ts";
import { checkRegionName, type Tool, toRetryPolicies } from "../tools/tool.ts";
import { checkBudgetOption } from "../usage/budget.ts";
import type { TurnOptions } from "./model-turn.ts";
import { selectTools } from "./offer-tools.ts";
import type { PrepareStep, SystemPrompt } from "./prepare-step.ts";

export interface ModelSettings extends CallSettings {
  /** A language model from an AI SDK provider. */
  llm: LanguageModel;
  /** The region that hosts the model, such as `eu-west-1`. Required for runs with a residency rule. */
  llmRegion?: string;
  /** Models to try in order when `llm` fails. Models outside the run's residency rule are skipped. */
  fallbacks?: readonly (LanguageModel | AlternativeModel)[];
  /** Overrides the model, prompt, tools or call settings before each model call. */
  prepareStep?: PrepareStep;
  /** Limits how much of the conversation is sent to the model. */
  contextWindow?: ContextWindowOptions;
  /** Fetches files whose URLs the model does not support. By default the agent never fetches a URL. */
  download?: Download;
  /** The system prompt. It is not stored in the thread, so a change applies from the next model call. */
  system?: SystemPrompt;
  /** Fails a run with `BudgetExceeded` before a model call that would exceed it. A per-run `budget` overrides it. */
  budget?: Budget;
  /** The model's token prices. Required for a cost budget. */
  price?: Price;
  /**
   * Retries after rate-limit responses such as HTTP 429, within the run's deadline. On by default; `false` disables
   * them.
   */
  rateLimit?: RateLimitPolicy | false;
  /** Limits model requests and tokens per minute across all processes that share the store. */
  sharedLimit?: SharedModelLimit;
  /** Suspends calls to the model after repeated failures. */
  circuitBreaker?: BreakerPolicy;
  /** Retries the whole model step, including its fallbacks. It changes the default of `maxRetries` to 0. */
  retryPolicy?: RetryPolicy | readonly RetryPolicy[];
  /** The timeout of one model step, in milliseconds or as a policy. Each fallback adds the same time again. */
  timeout?: number | TimeoutPolicy;
}

/** The options that every prebuilt agent accepts. */
export const agentOptionNames: OptionNames<ModelSettings & StateGraphCompileOptions> = {
  ...compileOptionNames,
  ...callSettingNames,
  llm: true,
  fallbacks: true,
  prepareStep: true,
  contextWindow: true,
  download: true,
  llmRegion: true,
  system: true,
  budget: true,
  price: true,
  rateLimit: true,
  sharedLimit: true,
  circuitBreaker: true,
  retryPolicy: true,
  timeout: true,
};

/** Maps LangGraph.js, LangChain and AI SDK option names to ours, for hints in error messages. */
export const agentOptionHints: Readonly<Record<string, string>> = {
  model: "llm",
  maxTokens: "maxOutputTokens",
  preModelHook: "prepareStep",
  experimental_download: "download",
  prompt: "system",
  systemPrompt: "system",
  stateModifier: "system",
  messageModifier: "system",
  instructions: "system",
  checkpointSaver: "checkpointer",
  responseFormat: "output",
  recursionLimit: "maxSteps",
};

export type ModelPolicies = Pick<NodeOptions, "circuitBreaker" | "retryPolicy" | "timeout">;

export interface ModelNode {
  readonly turn: TurnOptions;
  /** The policies of the node that calls the model. */
  readonly policies: ModelPolicies;
}

/** Validates the settings and splits them into turn options and node policies. Throws `InvalidArgument`. */
export function readModelSettings(settings: ModelSettings, tools: readonly Tool[] | undefined): ModelNode {
  const { llm, llmRegion, system, budget, price, rateLimit, sharedLimit, timeout, prepareStep, download } = settings;
  checkSystem(system);
  checkRegionName(llmRegion, "llmRegion");
  checkBudgetOption(budget, "budget");
  checkPrice(price, "price");
  checkRateLimit(rateLimit, "rateLimit");
  checkSharedLimit(sharedLimit, "sharedLimit");
  if (prepareStep !== undefined) checkFunction(prepareStep, "prepareStep");
  if (download !== undefined) checkFunction(download, "download");
  const callSettings = readCallSettings(settings, "");
  // Report unknown tool names now rather than in the first run.
  if (tools) selectTools(tools, callSettings);
  const fallbackTimeout = timeout === undefined ? undefined : readTimeout("timeout", timeout);
  const turn = {
    model: checkModel(llm, "llm"),
    region: llmRegion,
    settings: callSettings,
    fallbacks: readFallbacks(settings.fallbacks ?? []),
    contextWindow: readContextWindow(settings.contextWindow),
    hasRetryPolicy: settings.retryPolicy !== undefined,
    alwaysStream: typeof timeout === "object" && timeout?.idleTimeout !== undefined,
    fallbackTimeout,
    tools: tools ?? [],
    system,
    budget,
    price,
    rateLimit,
    sharedLimit,
    prepareStep,
    download,
  };
  const stepTimeout = fallbackTimeout && toStepTimeout(fallbackTimeout, turn.fallbacks.length + 1);
  return { turn, policies: nodePolicies({ ...settings, timeout: stepTimeout }, "") };
}

/** Picks the graph's compile options out of an agent's options. */
export function pickCompileOptions(options: StateGraphCompileOptions): StateGraphCompileOptions {
  return Object.fromEntries(Object.entries(options).filter(([name]) => Object.hasOwn(compileOptionNames, name)));
}

export function checkFunction(value: unknown, field: string): void {
  if (typeof value !== "function") throw invalid(field, "must be a function");
}

/** Validates node policies. Throws `InvalidArgument` with `prefix` before the option's name. */
export function nodePolicies(
  { circuitBreaker, retryPolicy, timeout }: { [K in keyof ModelPolicies]: ModelPolicies[K] | undefined },
  prefix: string,
): ModelPolicies {
  if (circuitBreaker !== undefined) checkBreaker(`${prefix}circuitBreaker`, circuitBreaker);
  for (const policy of toRetryPolicies(retryPolicy)) checkRetry(`${prefix}retryPolicy`, policy);
  return {
    ...(circuitBreaker === undefined ? {} : { circuitBreaker }),
    ...(retryPolicy === undefined ? {} : { retryPolicy }),
    ...(timeout === undefined ? {} : { timeout: readTimeout(`${prefix}timeout`, timeout) }),
  };
}

export function checkSystem(system: unknown): void {
  if (system === undefined || typeof system === "string" || typeof system === "function") return;
  throw invalid("system", "must be a string, or a function that returns one");
}
