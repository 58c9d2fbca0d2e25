/** What callers may set for a run, with LangGraph.js's names beside our own, and how it travels. */
import { encodeValue } from "../checkpoint/codec.ts";
import { AgentmaticError, checkNames, invalid, type OptionNames } from "../errors.ts";
import { currentContextOrNone } from "../graph/context.ts";
import type { Plan } from "../graph/plan.ts";
import { checkUpdate } from "../graph/schema.ts";
import { common, narrowed, type Residency, ruleOf, within } from "../residency/rule.ts";
import { Zones, type ZoneTable } from "../residency/zones.ts";
import { checkObject, checkOneOf, checkSignal, isObject } from "../run/check.ts";
import type { RunControl } from "../run/control.ts";
import type { RunContext } from "../run/link.ts";
import type { Priority, ResidencyRule } from "../run/record.ts";
import { type BoundRequest, type WhenBusy, whenBusyNames } from "../run/runner.ts";
import { checkSettings, type Durability, type RunSettings } from "../run/settings.ts";

/** Names a thread, one of its checkpoints, or a subgraph's; other keys are given to the nodes with `context`. */
export interface Configurable {
  thread_id?: string;
  checkpoint_id?: string;
  checkpoint_ns?: string;
  [key: string]: unknown;
}

/** Says where to read or to go on; results of `updateState` and snapshots carry one. */
export interface ThreadConfig {
  /** The unit of state and history. */
  threadId?: string;
  checkpointId?: string;
  configurable?: Configurable;
}

export interface InvokeConfig extends ThreadConfig, Partial<Omit<RunContext, "residency">> {
  /**
   * The regions that may compute the run and hold its data: a zone (`"eu"`), regions, or a question asked of each region of
   * the zones table. The thread keeps to it from now on; later runs may narrow it.
   */
  residency?: Residency;
  /** Makes a repeated call the same run; with another input it is `AlreadyExists`. */
  runId?: string;
  /** Supersteps this run may take (LangGraph.js: `recursionLimit`). */
  maxSteps?: number;
  recursionLimit?: number;
  maxAttempts?: number;
  /** When the thread has a run that is not over; `enqueue` where it is absent. */
  whenBusy?: WhenBusy;
  /** While runs wait for a worker of a cluster: `high`, `normal` (the default) or `low`. */
  priority?: Priority;
  /** Whom the run is counted for in a cluster's queue: a tenant, a user. Default: `caller`. */
  key?: string;
  /** For the nodes of this run (`ctx.context`); checked by the graph's context schema. Not part of the state. */
  context?: Readonly<Record<string, unknown>>;
  /** When supersteps are stored. Default `sync`. */
  durability?: Durability;
  /** Tasks of one superstep at the same time. */
  maxConcurrency?: number;
  /** Tokens and cost that this run's models may use up. */
  budget?: { readonly tokens?: number; readonly cost?: number };
  /** Node names, or "*", besides those that the graph was compiled with. */
  interruptBefore?: readonly string[] | "*";
  interruptAfter?: readonly string[] | "*";
  /** Milliseconds within which the run must have ended. */
  timeout?: number;
  /** Cancels the run. */
  signal?: AbortSignal;
  /** Stops the run at a superstep boundary: the call rejects with `Unavailable`, and `null` goes on from there. */
  control?: RunControl;
}

type StreamOptions = InvokeConfig & { streamMode?: unknown; subgraphs?: boolean };

const names: OptionNames<StreamOptions> = {
  threadId: true,
  checkpointId: true,
  configurable: true,
  caller: true,
  correlationId: true,
  trace: true,
  residency: true,
  runId: true,
  maxSteps: true,
  recursionLimit: true,
  maxAttempts: true,
  whenBusy: true,
  priority: true,
  key: true,
  context: true,
  durability: true,
  maxConcurrency: true,
  budget: true,
  interruptBefore: true,
  interruptAfter: true,
  timeout: true,
  signal: true,
  control: true,
  streamMode: true,
  subgraphs: true,
};
const known: ReadonlySet<string> = new Set(Object.keys(names));
const elsewhere = {
  thread_id: "threadId",
  checkpoint_id: "checkpointId",
  checkpointDuring: "durability",
  timeoutMs: "timeout",
};

/** Throws `InvalidArgument` for a name that would be dropped in silence: an `interruptbefore` would stop nobody. */
export function checkOptions(config: object): void {
  // Nearly always all are known, and this is done for each run.
  let isKnown = true;
  for (const name in config) isKnown &&= known.has(name);
  if (!isKnown) checkNames("", config, names, elsewhere);
}

export interface Place {
  readonly threadId: string | undefined;
  readonly checkpointId: string | undefined;
  readonly ns: string;
}

export function placeOf(config: ThreadConfig): Place {
  checkObject("config", config);
  const { configurable = {} } = config;
  if (!isObject(configurable)) throw invalid("configurable", "must be an object");
  const ns = configurable.checkpoint_ns ?? "";
  if (typeof ns !== "string") throw invalid("configurable.checkpoint_ns", "must be a string");
  const checkpointId: unknown = config.checkpointId ?? configurable.checkpoint_id;
  if (checkpointId !== undefined && typeof checkpointId !== "string") throw invalid("checkpointId", "must be a string");
  return { threadId: config.threadId ?? configurable.thread_id, checkpointId, ns };
}

export interface HistoryOptions {
  limit?: number;
  /** Only checkpoints before this one. */
  before?: ThreadConfig | string;
  /** Only checkpoints whose metadata have these values: `source`, `step`, `run_id`. */
  filter?: Readonly<Record<string, unknown>>;
}

export function beforeOf(before: ThreadConfig | string | undefined): string | undefined {
  if (before === undefined || typeof before === "string") return before;
  checkObject("before", before);
  return placeOf(before).checkpointId;
}

/** Throws `InvalidArgument` where no thread is named. */
export function threadOf(config: ThreadConfig): string {
  const { threadId } = placeOf(config);
  if (threadId === undefined) throw invalid("threadId", "is needed");
  return threadId;
}

/**
 * The rule of the graph, which the caller's may narrow, under that of the run in whose node this is called. Throws
 * `ResidencyViolation` where the caller's would widen the graph's.
 */
function ruleFor(
  { residency: own }: InvokeConfig,
  { residency: graphs, name }: Plan,
  zones: ZoneTable | undefined,
): ResidencyRule | undefined {
  const around = currentContextOrNone()?.residency;
  if (own === undefined && !graphs) return around;
  const known = new Zones(zones);
  const [before, given] = [graphs, own].map((rule) => (rule === undefined ? undefined : ruleOf(rule, known)));
  return common(around, narrowed(before, given, `graph "${name}"`));
}

/** The rule of a run that is computed here. Throws `ResidencyViolation` where this process may not. */
export function ruleHere(
  config: InvokeConfig,
  plan: Plan,
  zones: ZoneTable | undefined,
  region: string,
): ResidencyRule | undefined {
  const rule = ruleFor(config, plan, zones);
  if (!rule || within(rule, region)) return rule;
  const where = region === "" ? "in no known region" : `in ${region}`;
  throw new AgentmaticError("ResidencyViolation", `residency.regions: this process is ${where}`);
}

/** The context of a run that is kept. A rule that its caller says nothing of is no wish to widen that of its thread. */
export function contextOf(
  config: InvokeConfig,
  plan: Plan,
  zones: ZoneTable | undefined,
): Pick<BoundRequest, "context" | "within"> {
  const { caller, correlationId, trace } = config;
  const rule = ruleFor(config, plan, zones);
  const context: Partial<RunContext> = {
    ...(caller === undefined ? {} : { caller }),
    ...(correlationId === undefined ? {} : { correlationId }),
    ...(rule === undefined || config.residency === undefined ? {} : { residency: rule }),
    ...(trace === undefined ? {} : { trace }),
  };
  return rule === undefined || config.residency !== undefined ? { context } : { context, within: [rule] };
}

/** Of most runs. */
const unset: RunSettings = {};

const placeKeys = new Set(["thread_id", "checkpoint_id", "checkpoint_ns"]);

/** Throws `InvalidArgument`, naming the field. */
export function settingsOf(plan: Plan, config: InvokeConfig, subgraphs: boolean): RunSettings | Promise<RunSettings> {
  checkOptions(config);
  checkOneOf("whenBusy", config.whenBusy, whenBusyNames);
  checkSignal("signal", config.signal);
  if (config.control !== undefined && typeof config.control?.stopsHere !== "function")
    throw invalid("control", "must be a RunControl");
  const { configurable, context, maxConcurrency, budget, interruptBefore, interruptAfter } = config;
  // What holds anyway is not stored with each run, and read again by each attempt.
  const durability = config.durability === "sync" ? undefined : config.durability;
  if (context !== undefined && !isObject(context)) throw invalid("context", "must be an object");
  const own = configurable && withoutPlace(configurable);
  const given = own || context ? { ...own, ...context } : undefined;
  const isPlain = !given && durability === undefined && maxConcurrency === undefined && budget === undefined;
  if (isPlain && !interruptBefore && !interruptAfter && !subgraphs && !plan.contextSchema) return unset;
  const settings: RunSettings = {
    ...(given ? { context: given } : {}),
    ...(durability === undefined ? {} : { durability }),
    ...(maxConcurrency === undefined ? {} : { maxConcurrency }),
    ...(budget === undefined ? {} : { budget }),
    ...(interruptBefore === undefined ? {} : { interruptBefore: namesOf(interruptBefore) }),
    ...(interruptAfter === undefined ? {} : { interruptAfter: namesOf(interruptAfter) }),
    ...(subgraphs ? { subgraphs } : {}),
  };
  checkSettings(settings);
  checkNodes(plan, settings);
  return plan.contextSchema ? checkedContext(plan, settings, own) : settings;
}

/** A schema may drop what it does not know: it speaks of the context, and not of all that is configurable. */
async function checkedContext(
  plan: Plan,
  settings: RunSettings,
  own: Readonly<Record<string, unknown>> | undefined,
): Promise<RunSettings> {
  const context = await checkUpdate(plan.contextSchema!, settings.context ?? {}, "context");
  if (!isObject(context)) throw new AgentmaticError("InvalidArgument", "context: its schema must give an object");
  return { ...settings, context: { ...own, ...context } };
}

/** Undefined where it names a place and no more. */
export function withoutPlace(configurable: Configurable): Readonly<Record<string, unknown>> | undefined {
  if (Object.keys(configurable).every((key) => placeKeys.has(key))) return undefined;
  return Object.fromEntries(Object.entries(configurable).filter(([key]) => !placeKeys.has(key)));
}

function namesOf(names: readonly string[] | "*"): readonly string[] {
  return names === "*" ? ["*"] : names;
}

function checkNodes(plan: Plan, settings: RunSettings): void {
  for (const field of ["interruptBefore", "interruptAfter"] as const) {
    for (const name of settings[field] ?? []) {
      if (name !== "*" && !plan.nodes.has(name)) throw invalid(field, `graph "${plan.name}" has no node "${name}"`);
    }
  }
}

/** Undefined where there is nothing to say. */
export function encodeSettings(settings: RunSettings): Uint8Array | undefined {
  return settings === unset || Object.keys(settings).length === 0 ? undefined : encodeValue(settings, "context");
}
