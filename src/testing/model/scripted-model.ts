/** A fake language model that responds from a script and records its calls. */
import type {
  LanguageModelV4,
  LanguageModelV4CallOptions,
  LanguageModelV4Content,
  LanguageModelV4FinishReason,
  LanguageModelV4GenerateResult,
  LanguageModelV4Usage,
} from "@ai-sdk/provider";
import { AgentmaticError } from "../../errors.ts";
import { sleep, systemPorts, type Timers } from "../../ports.ts";
import { checkCount, isPlainObject } from "../../run/request/field-validators.ts";
import { streamResponse } from "./stream-response.ts";

/** One response: text, content parts, an error to throw, or a `ScriptedReply` with further options. */
export type ScriptedAnswer =
  | string
  | Error
  | LanguageModelV4Content
  | readonly LanguageModelV4Content[]
  | ScriptedReply;

/** One response of a scripted model. */
export interface ScriptedReply {
  readonly content: string | readonly LanguageModelV4Content[];
  /** Errors to throw on successive attempts before the response is returned. */
  readonly errors?: readonly Error[];
  readonly usage?: TokenCount;
  readonly finishReason?: LanguageModelV4FinishReason["unified"];
  /** Overrides the model's `delayMs` for this response. */
  readonly delayMs?: number;
  /** Fails the stream with `error` after this many chunks. */
  readonly breaksAfter?: { readonly chunks: number; readonly error: Error };
}

/** The token usage that a scripted model reports. */
export interface TokenCount {
  readonly inputTokens?: number;
  readonly outputTokens?: number;
}

/** A request that a scripted model received. */
export interface ScriptedCall extends LanguageModelV4CallOptions {
  readonly streamed: boolean;
  /** The number of assistant messages in the prompt. */
  readonly turn: number;
}

/** A language model for tests that replies from a script. */
export interface ScriptedModel extends LanguageModelV4 {
  /** The calls received so far, in order. */
  readonly calls: ScriptedCall[];
}

/** A list of responses, or a function that computes the response to each call. */
export type Script =
  | readonly ScriptedAnswer[]
  | ((call: ScriptedCall, index: number) => ScriptedAnswer | Promise<ScriptedAnswer>);

/** Options for `scriptedModel`. */
export interface ScriptedModelOptions {
  /**
   * How a response is selected from a list. With `turn`, a prompt with n assistant messages gets response n, so a
   * retried call gets the same response. With `call`, the n-th call gets response n. Default: `turn`.
   */
  readonly by?: "turn" | "call";
  /** The provider name that the model reports. */
  readonly provider?: string;
  /** The model ID that the model reports. */
  readonly modelId?: string;
  /** The token usage of responses that do not set their own. Default: one input token and one output token. */
  readonly usage?: TokenCount;
  /** Characters per streamed chunk. Default: 8. */
  readonly chunkChars?: number;
  /** Milliseconds to wait before a response, or before each streamed chunk. Default: 0. */
  readonly delayMs?: number;
  /** Pass a virtual clock so that delays take no real time. Default: the system timers. */
  readonly timers?: Timers;
  /** Called before each response. */
  readonly onCall?: (call: ScriptedCall) => void | Promise<void>;
}

/**
 * Creates an AI SDK language model that responds from a script. A call past the end of the script rejects with
 * `NotFound`.
 *
 * @example
 * const model = scriptedModel([toolCall("weather", { city: "Oslo" }), "It is sunny in Oslo."]);
 */
export function scriptedModel(script: Script, options: ScriptedModelOptions = {}): ScriptedModel {
  const { provider = "test", modelId = "scripted", chunkChars = 8, timers = systemPorts.timers, onCall } = options;
  checkCount("chunkChars", chunkChars, 1, Number.MAX_SAFE_INTEGER);
  const calls: ScriptedCall[] = [];
  const errorsThrown = new Map<number, number>();
  const pause = async (delayMs: number, signal: AbortSignal | undefined) => {
    signal?.throwIfAborted();
    if (delayMs > 0) await sleep(timers, delayMs, signal);
  };
  const next = async (request: LanguageModelV4CallOptions, streamed: boolean): Promise<Reply> => {
    const turn = request.prompt.filter(({ role }) => role === "assistant").length;
    const index = calls.length;
    const call: ScriptedCall = { ...request, streamed, turn };
    // Record a copy, because the caller may mutate the prompt later.
    calls.push(deepCopy({ ...call, abortSignal: undefined }));
    request.abortSignal?.throwIfAborted();
    await onCall?.(call);
    const at = options.by === "call" ? index : turn;
    const answer = typeof script === "function" ? await script(call, index) : script[at];
    if (answer === undefined) throw scriptExhaustedError(modelId, call, index, script);
    if (answer instanceof Error) throw answer;
    const reply = toReply(answer, at);
    const tries = errorsThrown.get(at) ?? 0;
    const error = reply.errors?.[tries];
    if (!error) return reply;
    errorsThrown.set(at, tries + 1);
    throw error;
  };
  return {
    specificationVersion: "v4",
    provider,
    modelId,
    supportedUrls: {},
    calls,
    doGenerate: async (request) => {
      const reply = await next(request, false);
      await pause(reply.delayMs ?? options.delayMs ?? 0, request.abortSignal);
      return toResult(reply, options.usage);
    },
    doStream: async (request) => {
      const reply = await next(request, true);
      const delayMs = reply.delayMs ?? options.delayMs ?? 0;
      const wait = () => pause(delayMs, request.abortSignal);
      const { breaksAfter } = reply;
      const result = toResult(reply, options.usage);
      return { stream: streamResponse(result, { chunkChars, wait, ...(breaksAfter ? { breaksAfter } : {}) }) };
    },
  };
}

/**
 * Builds a tool call for a scripted response. A string `input` is passed unchanged, even if it is not valid JSON. The
 * default ID is derived from the position in the script, so it is stable across retries.
 */
export function toolCall(toolName: string, input: unknown = {}, toolCallId = ""): LanguageModelV4Content {
  return { type: "tool-call", toolCallId, toolName, input: typeof input === "string" ? input : JSON.stringify(input) };
}

/** Builds the error that the AI SDK throws for HTTP 429, optionally with a `Retry-After` header. */
export function rateLimited(retryAfterSeconds?: number): Error {
  const headers = retryAfterSeconds === undefined ? {} : { "retry-after": String(retryAfterSeconds) };
  return Object.assign(new Error("too many requests"), {
    name: "AI_APICallError",
    statusCode: 429,
    isRetryable: true,
    responseHeaders: headers,
  });
}

/** Unlike `structuredClone`, this accepts the URLs of file parts. */
function deepCopy<Value>(value: Value): Value {
  if (value instanceof URL) return new URL(value) as Value;
  if (Array.isArray(value)) return value.map(deepCopy) as Value;
  return isPlainObject(value)
    ? (Object.fromEntries(Object.entries(value).map(deepCopy)) as Value)
    : structuredClone(value);
}

type Reply = Omit<ScriptedReply, "content"> & { readonly content: LanguageModelV4Content[] };

function toReply(answer: Exclude<ScriptedAnswer, Error>, at: number): Reply {
  if (typeof answer === "string" || Array.isArray(answer)) return { content: toContent(answer, at) };
  if ("type" in answer) return { content: toContent([answer], at) };
  const reply = answer as ScriptedReply;
  return { ...reply, content: toContent(reply.content, at) };
}

function toContent(content: ScriptedReply["content"], at: number): LanguageModelV4Content[] {
  if (typeof content === "string") return [{ type: "text", text: content }];
  return content.map((part, index) =>
    part.type === "tool-call" && part.toolCallId === "" ? { ...part, toolCallId: `call-${at + 1}.${index + 1}` } : part,
  );
}

function toResult(reply: Reply, usage: TokenCount = {}): LanguageModelV4GenerateResult {
  const { content } = reply;
  const called = content.some(({ type }) => type === "tool-call");
  return {
    content,
    finishReason: { unified: reply.finishReason ?? (called ? "tool-calls" : "stop"), raw: reply.finishReason },
    usage: toUsage({ ...usage, ...reply.usage }),
    warnings: [],
  };
}

function toUsage({ inputTokens = 1, outputTokens = 1 }: TokenCount): LanguageModelV4Usage {
  return {
    inputTokens: { total: inputTokens, noCache: inputTokens, cacheRead: undefined, cacheWrite: undefined },
    outputTokens: { total: outputTokens, text: outputTokens, reasoning: undefined },
  };
}

const maxShownChars = 200;

function scriptExhaustedError(modelId: string, call: ScriptedCall, index: number, script: Script): AgentmaticError {
  const last = JSON.stringify(call.prompt.at(-1)?.content ?? "").slice(0, maxShownChars);
  const has = typeof script === "function" ? "returned no response" : `has ${script.length} responses and none`;
  const text = `Scripted model "${modelId}": the script ${has} for call ${index + 1} (turn ${call.turn}). Last message: ${last}`;
  return new AgentmaticError("NotFound", text);
}
