/** The settings of a model call, under the AI SDK's names. */
import type { LanguageModelV4CallOptions } from "@ai-sdk/provider";
import { invalid, type OptionNames } from "../../../errors.ts";
import { isObject } from "../../../run/request/field-validators.ts";

/** Whether the model may, must or must not call tools, or which tool it must call. */
export type ToolChoice = "auto" | "none" | "required" | { readonly type: "tool"; readonly toolName: string };

/** Settings that are passed to the provider unchanged. The defaults are the provider's. */
export type ProviderSettings = Pick<
  LanguageModelV4CallOptions,
  | "maxOutputTokens"
  | "temperature"
  | "topP"
  | "topK"
  | "presencePenalty"
  | "frequencyPenalty"
  | "stopSequences"
  | "seed"
  | "reasoning"
  | "headers"
  | "providerOptions"
>;

/** The settings of a model call. They have the same names and meanings as in the AI SDK's `generateText`. */
export interface CallSettings extends ProviderSettings {
  /** Applies to every model call; use `prepareStep` to force a tool only once. Default "auto". */
  toolChoice?: ToolChoice;
  /** The names of the tools that the model can see and call. Defaults to all tools. */
  activeTools?: readonly string[];
  /**
   * How often to retry after a server error, a lost connection or a broken stream. Default 2, or 0 if the agent has a
   * `retryPolicy`. If set, it also limits retries of rate-limit responses, unless `rateLimit.maxTries` does.
   */
  maxRetries?: number;
}

type Rule = readonly [expected: string, isValid: (value: unknown) => boolean];

const number: Rule = ["a number", Number.isFinite];
const strings: Rule = ["a list of strings", (value) => Array.isArray(value) && value.every(isString)];

const rules: Readonly<Record<keyof CallSettings, Rule>> = {
  maxOutputTokens: ["a whole number above 0", (value) => Number.isInteger(value) && Number(value) > 0],
  temperature: number,
  topP: number,
  topK: number,
  presencePenalty: number,
  frequencyPenalty: number,
  stopSequences: strings,
  seed: ["a whole number", Number.isInteger],
  reasoning: ['a reasoning effort, such as "low"', isString],
  headers: ["an object of strings", (value) => isRecordOf(value, isString)],
  providerOptions: ["an object of options by provider name", (value) => isRecordOf(value, isObject)],
  toolChoice: ['"auto", "none", "required" or { type: "tool", toolName }', isToolChoice],
  activeTools: strings,
  maxRetries: [
    "a whole number from 0 to 99",
    (value) => Number.isInteger(value) && Number(value) >= 0 && Number(value) <= 99,
  ],
};

export const providerSettingNames: OptionNames<ProviderSettings> = {
  maxOutputTokens: true,
  temperature: true,
  topP: true,
  topK: true,
  presencePenalty: true,
  frequencyPenalty: true,
  stopSequences: true,
  seed: true,
  reasoning: true,
  headers: true,
  providerOptions: true,
};

export const callSettingNames: OptionNames<CallSettings> = {
  ...providerSettingNames,
  toolChoice: true,
  activeTools: true,
  maxRetries: true,
};

/** Picks the call settings out of an options object. Throws `InvalidArgument` with `prefix` before the name. */
export function readCallSettings(options: CallSettings, prefix: string): CallSettings {
  const settings: Record<string, unknown> = {};
  for (const [name, [expected, isValid]] of Object.entries(rules)) {
    const value = options[name as keyof CallSettings];
    if (value === undefined) continue;
    if (!isValid(value)) throw invalid(`${prefix}${name}`, `must be ${expected}`);
    settings[name] = value;
  }
  return settings;
}

/** Applies overrides to settings. Headers, and the options of each provider, are merged by name. */
export function mergeCallSettings(base: CallSettings, overrides: CallSettings): CallSettings {
  const merged = { ...base, ...overrides };
  if (base.headers) merged.headers = { ...base.headers, ...overrides.headers };
  for (const [provider, options] of Object.entries(base.providerOptions ?? {})) {
    merged.providerOptions = {
      ...merged.providerOptions,
      [provider]: { ...options, ...overrides.providerOptions?.[provider] },
    };
  }
  return merged;
}

function isString(value: unknown): boolean {
  return typeof value === "string";
}

function isRecordOf(value: unknown, isValid: (entry: unknown) => boolean): boolean {
  return isObject(value) && Object.values(value).every((entry) => entry === undefined || isValid(entry));
}

function isToolChoice(value: unknown): boolean {
  if (isObject(value)) return value.type === "tool" && isString(value.toolName);
  return value === "auto" || value === "none" || value === "required";
}
