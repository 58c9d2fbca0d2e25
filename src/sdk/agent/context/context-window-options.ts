/** The options that control how much of a conversation is sent to the model. */
import { checkNames, invalid, type OptionNames } from "../../../errors.ts";
import { checkCount, isObject } from "../../../run/request/field-validators.ts";
import type { AgentMessage } from "../messages.ts";
import type { LanguageModel } from "../model/ai-sdk-version-adapter.ts";
import { type AlternativeModel, readAlternativeModel } from "../model/retry/fallback-models.ts";
import { estimateTokens } from "./trim-messages.ts";

/** Limits what is sent to the model. The stored conversation always stays whole. */
export interface ContextWindowOptions {
  /**
   * The token budget of a prompt, including the system prompt and tool definitions. A prompt that exceeds it loses its oldest
   * turns until half of the budget is free. By default, turns are left out only after the provider reports that the prompt is too long.
   */
  readonly maxTokens?: number;
  /** Longer tool results are sent with their middle removed. Default 100,000; `Infinity` disables the limit. */
  readonly maxToolOutputChars?: number;
  /** Counts a message's tokens. The default estimates four ASCII characters, or one other character, per token. */
  readonly countTokens?: (message: AgentMessage) => number;
  /** Replaces the turns that are left out with a summary, which is checkpointed and reused. Default false. */
  readonly summarize?: boolean | SummarizeOptions;
}

/** Configures how older messages are summarized to fit the context window. */
export interface SummarizeOptions {
  /** The model that writes summaries. Defaults to the agent's model. */
  readonly llm?: LanguageModel | AlternativeModel;
  /** Replaces the built-in instructions for writing a summary. */
  readonly system?: string;
}

export interface ContextWindowSettings extends Required<Omit<ContextWindowOptions, "summarize">> {
  readonly summarize: { readonly llm: AlternativeModel | undefined; readonly system: string | undefined } | undefined;
}

const names: OptionNames<ContextWindowOptions> = {
  maxTokens: true,
  maxToolOutputChars: true,
  countTokens: true,
  summarize: true,
};
const summarizeNames: OptionNames<SummarizeOptions> = { llm: true, system: true };

/** Validates the options and applies their defaults. Throws `InvalidArgument`. */
export function readContextWindow(options: ContextWindowOptions = {}): ContextWindowSettings {
  if (!isObject(options as unknown))
    throw invalid("contextWindow", "must be an object, such as { maxTokens: 100_000 }");
  checkNames("contextWindow.", options, names);
  const {
    maxTokens = Infinity,
    maxToolOutputChars = 100_000,
    countTokens = estimateTokens,
    summarize = false,
  } = options;
  for (const [name, limit] of Object.entries({ maxTokens, maxToolOutputChars })) {
    if (limit !== Infinity) checkCount(`contextWindow.${name}`, limit, 1, Number.MAX_SAFE_INTEGER);
  }
  if (typeof countTokens !== "function") throw invalid("contextWindow.countTokens", "must be a function");
  return { maxTokens, maxToolOutputChars, countTokens, summarize: readSummarize(summarize === true ? {} : summarize) };
}

function readSummarize(options: SummarizeOptions | false): ContextWindowSettings["summarize"] {
  if (options === false) return undefined;
  const field = "contextWindow.summarize";
  if (!isObject(options as unknown)) throw invalid(field, "must be true, false or { llm?, system? }");
  checkNames(`${field}.`, options, summarizeNames);
  const { llm, system } = options;
  if (system !== undefined && typeof system !== "string") throw invalid(`${field}.system`, "must be a string");
  return { llm: llm === undefined ? undefined : readAlternativeModel(llm, `${field}.llm`), system };
}
