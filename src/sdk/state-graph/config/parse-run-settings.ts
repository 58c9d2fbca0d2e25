/** Validates the options of a call, and extracts the settings that are stored with its run. */

import type { Plan } from "../../../engine/graph/execution-plan.ts";
import { parseWithSchema } from "../../../engine/graph/standard-schema.ts";
import { AgentmaticError, invalid } from "../../../errors.ts";
import { checkChosenRunId } from "../../../run/former-records.ts";
import { checkOneOf, checkSignal, isObject } from "../../../run/request/field-validators.ts";
import { checkSettings, type ResumeSettings, type RunSettings } from "../../../run/request/run-settings.ts";
import { whenBusyNames } from "../../../run/runner-interface.ts";
import { encodeValue } from "../../../storage/checkpoint/codec/state-codec.ts";
import { type Configurable, checkOptions, type InvokeConfig } from "./invoke-config.ts";

const defaultSettings: RunSettings = {};

const checkpointKeys = new Set(["thread_id", "checkpoint_id", "checkpoint_ns"]);

/** Validates the config and extracts the run settings. Throws `InvalidArgument` with the invalid field. */
export function parseRunSettings(
  plan: Plan,
  config: InvokeConfig,
  subgraphs: boolean,
  resumes = false,
): RunSettings | Promise<RunSettings> {
  checkOptions(config);
  checkChosenRunId(config.runId);
  checkOneOf("whenBusy", config.whenBusy, whenBusyNames);
  checkOneOf("onWait", config.onWait, ["follow", "return"]);
  checkSignal("signal", config.signal);
  if (config.control !== undefined && typeof config.control?.stopsHere !== "function")
    throw invalid("control", "must be a RunControl");
  const { configurable, context, maxConcurrency, budget, chainLimits, interruptBefore, interruptAfter } = config;
  // Omit the default, so that most runs have no settings to store and decode.
  const durability = config.durability === "sync" ? undefined : config.durability;
  if (context !== undefined && !isObject(context)) throw invalid("context", "must be an object");
  const extraKeys = configurable && omitCheckpointKeys(configurable);
  const mergedContext = extraKeys || context ? { ...extraKeys, ...context } : undefined;
  const hasLimits = maxConcurrency !== undefined || budget !== undefined || chainLimits !== undefined;
  const isPlain = !mergedContext && durability === undefined && !hasLimits;
  if (isPlain && !interruptBefore && !interruptAfter && !subgraphs && !plan.contextSchema) return defaultSettings;
  const settings: RunSettings = {
    ...(mergedContext ? { context: mergedContext } : {}),
    ...(durability === undefined ? {} : { durability }),
    ...(maxConcurrency === undefined ? {} : { maxConcurrency }),
    ...(budget === undefined ? {} : { budget }),
    ...(chainLimits === undefined ? {} : { chainLimits }),
    ...(interruptBefore === undefined ? {} : { interruptBefore: toNameList(interruptBefore) }),
    ...(interruptAfter === undefined ? {} : { interruptAfter: toNameList(interruptAfter) }),
    ...(subgraphs ? { subgraphs } : {}),
  };
  checkSettings(settings);
  checkBreakpointNodes(plan, settings);
  if (!plan.contextSchema) return settings;
  // An agent parses its context where it executes, so this check only rejects the call early.
  if (plan.agent)
    return resumes && !mergedContext ? settings : validateContext(plan, settings, extraKeys).then(() => settings);
  return resumes && !mergedContext ? withDefaultContext(plan, settings) : validateContext(plan, settings, extraKeys);
}

/** A resume without a context inherits the paused run's, so the schema only supplies defaults. */
async function withDefaultContext(plan: Plan, settings: RunSettings): Promise<ResumeSettings> {
  try {
    return { ...(await validateContext(plan, settings, undefined)), contextOverrides: {} };
  } catch (thrown) {
    if (AgentmaticError.is(thrown, "InvalidArgument")) return settings;
    throw thrown;
  }
}

/** Validates the context, then restores the `configurable` keys, which the schema may have stripped as unknown. */
async function validateContext(
  plan: Plan,
  settings: RunSettings,
  extraKeys: Readonly<Record<string, unknown>> | undefined,
): Promise<RunSettings> {
  const context = await parseWithSchema(plan.contextSchema!, settings.context ?? {}, "context");
  if (!isObject(context))
    throw new AgentmaticError("InvalidArgument", "context: the context schema must produce an object");
  return { ...settings, context: { ...extraKeys, ...context } };
}

/** Returns the keys other than the thread, checkpoint and namespace, or `undefined` if there are none. */
export function omitCheckpointKeys(configurable: Configurable): Readonly<Record<string, unknown>> | undefined {
  if (Object.keys(configurable).every((key) => checkpointKeys.has(key))) return undefined;
  return Object.fromEntries(Object.entries(configurable).filter(([key]) => !checkpointKeys.has(key)));
}

function toNameList(names: readonly string[] | "*"): readonly string[] {
  return names === "*" ? ["*"] : names;
}

function checkBreakpointNodes(plan: Plan, settings: RunSettings): void {
  for (const field of ["interruptBefore", "interruptAfter"] as const) {
    for (const name of settings[field] ?? []) {
      if (name !== "*" && !plan.nodes.has(name)) throw invalid(field, `graph "${plan.name}" has no node "${name}"`);
    }
  }
}

/** Returns `undefined` if all settings have their defaults. */
export function encodeSettings(settings: RunSettings): Uint8Array | undefined {
  return settings === defaultSettings || Object.keys(settings).length === 0
    ? undefined
    : encodeValue(settings, "context");
}
