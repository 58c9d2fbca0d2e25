/** Rewrites a request for the model that receives it. No message or tool result is lost, and nothing is stored. */
import type {
  LanguageModelV4CallOptions,
  LanguageModelV4Prompt as Prompt,
  LanguageModelV4GenerateResult as Result,
} from "@ai-sdk/provider";
import { AgentmaticError } from "../../../errors.ts";
import { findClientEndpoint } from "../../../run/residency/outbound/client-endpoint.ts";
import { createLruCache, type LruCache } from "../../../util/create-lru-cache.ts";
import { readProperty } from "../../../util/read-property.ts";
import type { LanguageModel } from "./ai-sdk-version-adapter.ts";
import { isContextLengthError, isPromptRejection, mentions } from "./classify-model-errors.ts";
import {
  appendToSystem,
  closeToolTurns,
  inlineExpiredItems,
  inlineStoredItems,
  listItemIds,
  mergeRepeatedRoles,
  omitTextBesideCalls,
  shortenToolCallIds,
} from "./prompt-rewrites.ts";

/** The part of a request that is the same for every model. */
export interface ModelRequest
  extends Pick<LanguageModelV4CallOptions, "prompt" | "tools" | "toolChoice" | "responseFormat"> {
  /** True if the model has finished with its tools, and is asked to correct the format of its answer. */
  readonly isCorrection?: boolean;
}

type Rewrite = (prompt: Prompt) => Prompt;

/** What this process has learned from a model's responses. */
interface Requirements {
  readonly rewrites: Set<Rewrite>;
  /** For each recent conversation, the last stored item that had to be sent as text. */
  readonly expiredItems: LruCache<true>;
  ignoresNamedTool: boolean;
}

const requirementsByModel: WeakMap<LanguageModel, Requirements> = new WeakMap();
const maxExpiredItems = 10_000;

/** One request in the form that its model accepts. A rewrite that works also applies to the model's later requests. */
export class AdaptedRequest {
  readonly #model: LanguageModel;
  readonly #known: Requirements;
  readonly #original: Prompt;
  readonly #tried: Rewrite[] = [];
  #triedRequired = false;
  #options: ModelRequest;

  constructor(model: LanguageModel, request: ModelRequest) {
    this.#model = model;
    this.#known = requirementsOf(model);
    this.#original = request.prompt;
    let prompt = inlineExpiredItems(request.prompt, this.#known.expiredItems);
    for (const rewrite of this.#known.rewrites) prompt = rewrite(prompt);
    this.#options = adaptResponseFormat(model, { ...request, prompt });
    if (this.#known.ignoresNamedTool) this.#options = offerOnlyNamedTool(this.#options);
  }

  get options(): ModelRequest {
    return this.#options;
  }

  /**
   * Returns true if another form of the prompt could help. Each rewrite applies only once, which bounds retries.
   *
   * @throws `FailedPrecondition` if the server cannot read any conversation that this provider sends.
   */
  adaptToError(thrown: unknown): boolean {
    const { prompt } = this.#options;
    for (const rewrite of selectRewrites(thrown)) {
      const adapted = rewrite(prompt);
      if (adapted.every((message, index) => message === prompt[index])) continue;
      this.#options = { ...this.#options, prompt: adapted };
      this.#tried.push(rewrite);
      return true;
    }
    // llama.cpp requires a field on assistant messages that OpenAI's provider has no option to send.
    if (!mentions(thrown, /Cannot determine type of 'item'/)) return false;
    const text = `The server of model "${this.#model.modelId}" cannot read earlier answers through the Responses API. Use openai.chat(…) instead of openai(…).`;
    throw new AgentmaticError("FailedPrecondition", text, { cause: thrown });
  }

  /** Returns true if the request must be sent again. llama.cpp treats a named tool choice as "auto", without an error. */
  adaptToResponse(result: Result): boolean {
    this.#rememberRewrites();
    if (this.#options.toolChoice?.type !== "tool" || !this.#ignoresToolChoice(result)) return false;
    this.#options = offerOnlyNamedTool(this.#options);
    this.#triedRequired = true;
    return true;
  }

  /** Returns the provider's warnings, and one of our own if the model has answered instead of calling a forced tool. */
  warningsOf(result: Result): Result["warnings"] {
    if (!this.#ignoresToolChoice(result)) return result.warnings;
    const details = "The model did not call the required tool. Check that the server's chat template supports tools.";
    return [...(result.warnings ?? []), { type: "unsupported", feature: "toolChoice", details }];
  }

  #ignoresToolChoice({ content }: Result): boolean {
    const choice = this.#options.toolChoice;
    if ((choice?.type !== "tool" && choice?.type !== "required") || !isCompatibleServer(this.#model)) return false;
    const calls = content.filter((part) => part.type === "tool-call");
    if (calls.length === 0) return content.some(({ type }) => type === "text");
    return choice.type === "tool" && !calls.some(({ toolName }) => toolName === choice.toolName);
  }

  #rememberRewrites(): void {
    const { rewrites, expiredItems } = this.#known;
    this.#known.ignoresNamedTool ||= this.#triedRequired;
    for (const rewrite of this.#tried) {
      if (rewrite === inlineStoredItems) expiredItems.set(String(this.#original.flatMap(listItemIds).at(-1)), true);
      else rewrites.add(rewrite);
    }
  }
}

function requirementsOf(model: LanguageModel): Requirements {
  let known = requirementsByModel.get(model);
  if (!known) {
    const rewrites = new Set(String(model.provider).startsWith("mistral") ? [closeToolTurns] : []);
    known = { rewrites, expiredItems: createLruCache(maxExpiredItems), ignoresNamedTool: false };
    requirementsByModel.set(model, known);
  }
  return known;
}

function selectRewrites(thrown: unknown): Rewrite[] {
  const isRejected = isPromptRejection(thrown) && !isContextLengthError(thrown);
  const mayLackItem = isRejected || readProperty(thrown, "statusCode") === 404;
  return [
    mayLackItem && mentions(thrown, /\bitems?\b|encrypted.content/i) && inlineStoredItems,
    mentions(thrown, /tool call id was|tool call IDs should be/i) && shortenToolCallIds,
    mentions(thrown, /must alternate/i) && mergeRepeatedRoles,
    (isRejected || mentions(thrown, /must alternate|unexpected role/i)) && closeToolTurns,
    mentions(thrown, /either content or tool_calls/i) && omitTextBesideCalls,
  ].filter((rewrite) => rewrite !== false);
}

/**
 * Servers such as vLLM enforce a response format from the first token, so the model cannot call a tool and guesses
 * instead. That raises no error, so it is assumed of every OpenAI-compatible server.
 */
function adaptResponseFormat(model: LanguageModel, { isCorrection, ...request }: ModelRequest): ModelRequest {
  if (request.responseFormat?.type !== "json" || !request.tools || request.toolChoice?.type === "none") return request;
  if (!isCompatibleServer(model)) return request;
  if (isCorrection) return { ...request, toolChoice: { type: "none" } };
  const { responseFormat: _format, ...unconstrained } = request;
  const schema = JSON.stringify(request.responseFormat.schema);
  const instruction = `Call tools as needed. Then give your final answer as only JSON that matches this schema: ${schema}`;
  return { ...unconstrained, prompt: appendToSystem(request.prompt, instruction) };
}

function offerOnlyNamedTool(request: ModelRequest): ModelRequest {
  const { tools = [], toolChoice } = request;
  if (toolChoice?.type !== "tool") return request;
  return {
    ...request,
    tools: tools.filter(({ name }) => name === toolChoice.toolName),
    toolChoice: { type: "required" },
  };
}

/** Returns true for a third party's implementation of OpenAI's API. */
function isCompatibleServer(model: LanguageModel): boolean {
  if (!/\.(chat|responses)$|^ollama/.test(model.provider) || /^(azure|google)\./.test(model.provider)) return false;
  return !URL.parse(String(findClientEndpoint(model)))?.hostname.endsWith(".openai.com");
}
