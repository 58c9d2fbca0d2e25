/** Assembles the parts of a streamed model response into the complete response. */
import type {
  LanguageModelV4Content,
  LanguageModelV4FinishReason,
  LanguageModelV4GenerateResult,
  LanguageModelV4StreamPart,
  LanguageModelV4Usage,
  SharedV4ProviderMetadata,
} from "@ai-sdk/provider";
import { AgentmaticError } from "../../../../errors.ts";
import { isObject } from "../../../../run/request/field-validators.ts";
import { inferStreamErrorStatus } from "../classify-model-errors.ts";
import { checkResponse, hasContent, malformedResponseError } from "./to-assistant-message.ts";

export interface AssembleOptions {
  /** Stops reading, even if the provider ignores the signal. */
  readonly signal: AbortSignal;
  /** Called for each stream part as it arrives. */
  readonly onPart?: (part: LanguageModelV4StreamPart) => void;
}

/** Size limits for one response, to stop a runaway model. */
const maxChars = 16 * 1024 * 1024;
const maxParts = 1_000_000;

/**
 * Reads the stream and returns the equivalent `doGenerate` result. Stream errors propagate.
 *
 * @throws `Unavailable` if the stream is truncated or malformed, or `ResourceExhausted` if it exceeds the size limits.
 */
export async function assembleResponse(
  stream: ReadableStream<LanguageModelV4StreamPart>,
  { signal, onPart }: AssembleOptions,
): Promise<LanguageModelV4GenerateResult> {
  const answer = new ResponseAssembler();
  for await (const part of readParts(stream, signal)) {
    answer.add(part);
    onPart?.(part);
  }
  return answer.result();
}

/** Iterates over the stream, and stops on abort even if the provider ignores the signal. */
async function* readParts<T>(stream: ReadableStream<T>, signal: AbortSignal): AsyncGenerator<T, void> {
  const reader = stream.getReader();
  const cancel = () => void reader.cancel(signal.reason).catch(() => undefined);
  signal.addEventListener("abort", cancel, { once: true });
  try {
    for (;;) {
      signal.throwIfAborted();
      const next = await reader.read();
      signal.throwIfAborted();
      if (next.done) return;
      yield next.value;
    }
  } finally {
    signal.removeEventListener("abort", cancel);
    // Release the connection if reading stopped early. This is a no-op on a finished stream.
    cancel();
  }
}

type Text = { type: "text" | "reasoning"; text: string; providerMetadata?: SharedV4ProviderMetadata };

class ResponseAssembler {
  readonly #content: LanguageModelV4Content[] = [];
  /** Text blocks by type and stream ID, because a model may interleave several. */
  readonly #texts: Map<string, { readonly part: Text; readonly deltas: string[] }> = new Map();
  #warnings: LanguageModelV4GenerateResult["warnings"] = [];
  #chars = 0;
  #parts = 0;
  #response: LanguageModelV4GenerateResult["response"];
  #end: { usage: LanguageModelV4Usage; finishReason: LanguageModelV4FinishReason } | undefined;

  add(part: LanguageModelV4StreamPart): void {
    if (++this.#parts > maxParts)
      throw new AgentmaticError("ResourceExhausted", `The model's response exceeds the limit of ${maxParts} parts`);
    checkPart(part);
    switch (part.type) {
      case "text-start":
      case "text-delta":
      case "text-end":
        this.#text("text", part);
        return;
      case "reasoning-start":
      case "reasoning-delta":
      case "reasoning-end":
        this.#text("reasoning", part);
        return;
      case "tool-input-delta":
        this.#count(part.delta.length);
        return;
      case "tool-call":
      case "tool-result":
      case "file":
      case "reasoning-file":
      case "custom":
      case "source":
      case "tool-approval-request":
        this.#content.push(part);
        return;
      case "response-metadata": {
        const { id, modelId } = part;
        this.#response = { ...this.#response, ...(id && { id }), ...(modelId && { modelId }) };
        return;
      }
      case "stream-start":
        this.#warnings = part.warnings ?? [];
        return;
      case "finish":
        this.#end = part;
        return;
      case "error":
        throw toStreamError(part.error);
      default:
    }
  }

  result(): LanguageModelV4GenerateResult {
    checkFinished(this.#end);
    for (const { part, deltas } of this.#texts.values()) part.text = deltas.join("");
    const { usage, finishReason } = this.#end;
    const result = { content: this.#content.filter(hasContent), usage, finishReason, warnings: this.#warnings };
    checkResponse(result);
    return this.#response ? { ...result, response: this.#response } : result;
  }

  #text(
    type: Text["type"],
    { id, delta, providerMetadata }: { id: string; delta?: string; providerMetadata?: SharedV4ProviderMetadata },
  ): void {
    const key = `${type} ${id}`;
    let open = this.#texts.get(key);
    if (!open) {
      open = { part: { type, text: "" }, deltas: [] };
      this.#texts.set(key, open);
      this.#content.push(open.part);
    }
    // The signature of a reasoning block arrives in a separate part after the text.
    if (providerMetadata) open.part.providerMetadata = providerMetadata;
    if (!delta) return;
    this.#count(delta.length);
    open.deltas.push(delta);
  }

  #count(chars: number): void {
    this.#chars += chars;
    if (this.#chars > maxChars) {
      throw new AgentmaticError(
        "ResourceExhausted",
        `The model's response exceeds the limit of ${maxChars} characters`,
      );
    }
  }
}

function checkPart(part: unknown): void {
  if (!isObject(part) || typeof part.type !== "string") throw malformedResponseError("stream part");
  if (part.type.endsWith("-delta") && typeof part.delta !== "string")
    throw malformedResponseError(`${part.type}.delta`);
}

/** Throws `Unavailable` unless a stream's `finish` part shows that the response is complete. */
export function checkFinished(end: { readonly finishReason?: LanguageModelV4FinishReason } | undefined): asserts end {
  if (end && !isCutOff(end.finishReason)) return;
  throw new AgentmaticError("Unavailable", "The model's response stream was cut off before it finished", {
    details: { reason: "cut-off" },
  });
}

/** When a stream closes early, providers still emit a `finish` part. Older ones leave its reason at the initial value. */
function isCutOff(reason: LanguageModelV4FinishReason | undefined): boolean {
  return reason?.unified === "interrupted" || (reason?.unified === "other" && reason.raw === undefined);
}

/** Providers also emit strings and plain objects. Their HTTP status is kept, so they are retried like HTTP errors. */
export function toStreamError(error: unknown): Error {
  if (error instanceof Error) return error;
  const { type, code } = isObject(error) ? error : {};
  const wrapped = new AgentmaticError("Unavailable", describeStreamError(error));
  return Object.assign(wrapped, {
    statusCode: inferStreamErrorStatus(error),
    responseBody: JSON.stringify({ type, code }),
  });
}

function describeStreamError(error: unknown): string {
  const text = typeof error === "string" ? error : (error as { message?: unknown } | null | undefined)?.message;
  return `the model's stream ended with an error: ${typeof text === "string" ? text.slice(0, 2_000) : "no message given"}`;
}
