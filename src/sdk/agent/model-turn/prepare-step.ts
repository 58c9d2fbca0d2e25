/** Resolves the model, prompt and settings of one step from the agent's options and its `prepareStep` hook. */

import type { NodeContext } from "../../../engine/graph/nodes/node-context.ts";
import { checkNames, invalid, type OptionNames } from "../../../errors.ts";
import { checkPrice } from "../../../run/model-price.ts";
import { isObject } from "../../../run/request/field-validators.ts";
import { type AgentMessage, listTurnMessages, type MessageInput, readMessages } from "../messages.ts";
import { checkModel, type LanguageModel } from "../model/ai-sdk-version-adapter.ts";
import { type CallSettings, callSettingNames, mergeCallSettings, readCallSettings } from "../model/call-settings.ts";
import type { ModelRequestOptions } from "../model/request-model.ts";
import { type AlternativeModel, alternativeModelNames, switchModel } from "../model/retry/fallback-models.ts";
import { checkRegionName } from "../tools/tool.ts";
import { currentUsage, type Usage } from "../usage/token-usage.ts";

/** The agent's state at the start of a model turn. */
export interface Conversation {
  readonly messages: readonly AgentMessage[];
  readonly usage: Usage;
}

/** A fixed system prompt, or a function that builds one for each turn from the state and the node context. */
export type SystemPrompt = string | ((state: Conversation, context: NodeContext) => string | Promise<string>);

/** Describes the model call that is about to be made. */
export interface StepInfo extends Conversation {
  /** The number of model responses since the last user message, not counting one that steers the run. */
  readonly stepNumber: number;
  readonly model: LanguageModel;
  readonly system: string | undefined;
}

/** Overrides for one model call. A different `model` needs its own `region` in runs with a residency rule. */
export interface StepOverrides extends CallSettings, Partial<AlternativeModel> {
  system?: string;
  /** The AI SDK's alias of `system`. */
  instructions?: string;
  /** The messages to send. The stored conversation does not change. */
  messages?: readonly MessageInput[];
}

/**
 * Runs before each model call, and again if the call is repeated after a crash.
 *
 * @example
 * ```ts
 * const prepareStep: PrepareStep = ({ stepNumber }) => (stepNumber === 0 ? { toolChoice: "required" } : undefined);
 * ```
 */
export type PrepareStep = (
  step: StepInfo,
  context: NodeContext,
) => StepOverrides | undefined | PromiseLike<StepOverrides | undefined>;

export interface StepOptions extends ModelRequestOptions {
  readonly system?: SystemPrompt | undefined;
  readonly prepareStep?: PrepareStep | undefined;
}

export interface Step {
  readonly target: ModelRequestOptions;
  readonly system: string | undefined;
  readonly messages: readonly AgentMessage[];
}

const overrideNames: OptionNames<StepOverrides> = {
  ...callSettingNames,
  ...alternativeModelNames,
  system: true,
  instructions: true,
  messages: true,
};

/** Throws `InvalidArgument` if the `system` function or `prepareStep` returns an invalid value. */
export async function resolveStep(options: StepOptions, state: Conversation, context: NodeContext): Promise<Step> {
  const { model, prepareStep } = options;
  const { messages } = state;
  const system = typeof options.system === "function" ? await options.system(state, context) : options.system;
  if (options.system !== undefined && typeof system !== "string") {
    throw invalid("system", `the function must return a string, but returned ${typeof system}`);
  }
  const step = { target: options, system, messages };
  if (!prepareStep) return step;
  const stepNumber = listTurnMessages(messages).filter(({ role }) => role === "assistant").length;
  const usage = currentUsage(state.usage, context);
  const overrides = await prepareStep({ messages, usage, stepNumber, model, system }, context);
  return overrides === undefined ? step : applyOverrides(step, overrides);
}

function applyOverrides(step: Step, overrides: StepOverrides): Step {
  if (!isObject(overrides as unknown)) throw invalid("prepareStep", "must return an object or undefined");
  checkNames("prepareStep.", overrides, overrideNames);
  const model = checkModel(overrides.model ?? step.target.model, "prepareStep.model");
  const base = model === step.target.model ? step.target : switchModel(step.target, { model });
  const {
    region = base.region,
    price = base.price,
    system = overrides.instructions ?? step.system,
    messages,
  } = overrides;
  checkRegionName(region, "prepareStep.region");
  checkPrice(price, "prepareStep.price");
  if (system !== undefined && typeof system !== "string") throw invalid("prepareStep.system", "must be a string");
  const settings = mergeCallSettings(base.settings ?? {}, readCallSettings(overrides, "prepareStep."));
  return {
    target: { ...base, region, price, settings },
    system,
    messages: messages === undefined ? step.messages : readMessages(messages),
  };
}
