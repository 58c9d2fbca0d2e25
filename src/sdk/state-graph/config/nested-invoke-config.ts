/** Resolves the config of an `invoke` inside a node, which runs the graph as a subgraph of that node's run. */

import type { TaskContext } from "../../../engine/calls/task-context.ts";
import type { Plan } from "../../../engine/graph/execution-plan.ts";
import {
  type CallIdOptions,
  currentContextOrNone,
  type Nestable,
  type NodeContext,
  originalContext,
  type SubgraphCallSettings,
} from "../../../engine/graph/nodes/node-context.ts";
import { AgentmaticError, invalid } from "../../../errors.ts";
import { ownerFields } from "../../../run/owner.ts";
import { checkCount, checkObject, checkSignal } from "../../../run/request/field-validators.ts";
import { checkSettings } from "../../../run/request/run-settings.ts";
import { checkOptions, type InvokeConfig, parseCheckpointRef } from "./invoke-config.ts";
import { refuseCutOffCall } from "./nested-call-refusals.ts";
import { omitCheckpointKeys, parseRunSettings } from "./parse-run-settings.ts";

/**
 * Returns the calling node's context, from `config` or from the async context. Returns
 * `undefined` for an independent run: one that names a thread, or has a checkpointer and was not passed a context.
 */
export function findParentContext(
  config: InvokeConfig | NodeContext,
  hasCheckpointer: boolean,
): NodeContext | undefined {
  checkObject("config", config);
  if ("idempotencyKey" in config) return config;
  if (parseCheckpointRef(config).threadId !== undefined) return undefined;
  const copied = (config as Partial<NodeContext>)[originalContext];
  if (copied || hasCheckpointer) return copied;
  const parent = currentContextOrNone() as TaskContext | undefined;
  // A new call after the node has returned, for example from a timer, starts an independent run.
  return parent?.isOver && !parent.isCutOff ? undefined : parent;
}

/** Separates the `id` of a nested call from the options of a run. */
export function splitCallId<Config extends object>(given: Config): CallIdOptions & { readonly config: Config } {
  if (!Object.hasOwn(given ?? {}, "id")) return { config: given };
  const { id, ...config } = given as Config & CallIdOptions;
  return { id, config: config as Config };
}

export function independentRunIdError(): AgentmaticError {
  return invalid("id", "identifies a call that is part of its caller's run, but this call starts its own. Use runId");
}

/** Gives an independent run the residency rule and owner of the run whose `ctx` was spread into `config`, also behind a shared queue. */
export function inRunOf<T>(config: object, start: () => T): T {
  const attempt = ((config as Partial<NodeContext>)[originalContext] as TaskContext | undefined)?.taskAttempt;
  return attempt ? attempt.inRun(start) : start();
}

/** Returns a rejection if `parent` came from the async context and was cut off. The engine itself refuses calls that pass `ctx`. */
export function refuseIfCutOff(parent: NodeContext, config: object, graph: string): Promise<never> | undefined {
  if (originalContext in config || !(parent as TaskContext).isCutOff) return undefined;
  const refusal = refuseCutOffCall(parent, graph);
  refusal.catch(() => undefined);
  return refusal;
}

/** Options that apply to a whole run and cannot be set for a subgraph call. */
const runOnlyOptions = [
  "runId",
  "maxAttempts",
  "whenBusy",
  "afterCleanup",
  "onWait",
  "chainLimits",
  "priority",
  "metadata",
  "key",
  "durability",
  "interruptBefore",
  "interruptAfter",
  "control",
  "residency",
  ...ownerFields,
  "correlationId",
  "trace",
] as const satisfies readonly (keyof InvokeConfig)[];

/** Attaches per-call settings to a subgraph. Throws `Unsupported` or `InvalidArgument` with the offending field. */
export function withCallOverrides(
  { plan, subgraphState }: Nestable,
  config: InvokeConfig,
  parent: NodeContext,
): Nestable {
  const overrides = parseCallOverrides(plan as Plan, config, parent);
  return overrides ? { plan, subgraphState, own: overrides } : { plan, subgraphState };
}

/** Returns `undefined` if the config overrides nothing. */
function parseCallOverrides(plan: Plan, config: InvokeConfig, parent: NodeContext): Nestable["own"] {
  checkOptions(config);
  const field = parseCheckpointRef(config).checkpointId === undefined ? undefined : "checkpointId";
  const unsupported = field ?? runOnlyOptions.find((name) => config[name] !== undefined);
  if (unsupported) {
    const text = `${unsupported}: cannot be set on a nested call, which is part of its caller's run; set it on the parent run`;
    throw new AgentmaticError("Unsupported", text, { details: { field: unsupported } });
  }
  const { configurable, context, budget, maxConcurrency, signal, timeout } = config;
  const maxSteps = config.maxSteps ?? config.recursionLimit;
  if (maxSteps !== undefined) checkCount("maxSteps", maxSteps, 1, 1_000_000);
  if (timeout !== undefined) checkCount("timeout", timeout, 1, Number.MAX_SAFE_INTEGER);
  checkSignal("signal", signal);
  const limits = {
    ...(budget === undefined ? {} : { budget }),
    ...(maxConcurrency === undefined ? {} : { maxConcurrency }),
  };
  checkSettings(limits);
  const overrides: SubgraphCallSettings = {
    ...limits,
    ...(signal ? { signal } : {}),
    ...(timeout === undefined ? {} : { timeout }),
    ...(maxSteps === undefined ? {} : { maxSteps }),
  };
  const added = configurable && omitCheckpointKeys(configurable);
  // The parent graph has already validated the inherited context.
  if (!added && context === undefined) return Object.keys(overrides).length === 0 ? undefined : overrides;
  // As in LangGraph.js, `configurable` extends the parent's context and `context` replaces it.
  const contextConfig =
    context === undefined ? { configurable: { ...parent.context, ...added } } : { configurable: { ...added }, context };
  const settings = parseRunSettings(plan, contextConfig, false);
  if (settings instanceof Promise) {
    settings.catch(() => undefined);
    const validated = settings.then((checked) => ({ ...overrides, ...checked }));
    // A retry compares the context during the call, before the schema has answered.
    return Object.assign(validated, { context: { ...contextConfig.configurable, ...context } });
  }
  return { ...overrides, ...settings };
}
