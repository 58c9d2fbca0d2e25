import type { LanguageModelV4, LanguageModelV4CallOptions } from "@ai-sdk/provider";
import type { Wire } from "../../langgraph-api/test-cluster.ts";

export const say = (text: string): Wire => ({ type: "text", text });

export function call(toolCallId: string, toolName: string, input: object | string = {}, more: object = {}): Wire {
  return {
    type: "tool-call",
    toolCallId,
    toolName,
    input: typeof input === "string" ? input : JSON.stringify(input),
    ...more,
  };
}

/** Returns the content parts of a response. `turn` counts the assistant messages in the prompt. */
export type Respond = (turn: number, request: LanguageModelV4CallOptions) => Wire[] | Promise<Wire[]>;

/** Gives the last response again once a list has run out. A function among the parts is awaited at that place in the stream. */
export function mockModel(
  responses: readonly Wire[][] | Respond,
  modelId = "mock",
): LanguageModelV4 & { requests: Wire[] } {
  const usage = { inputTokens: { total: 3, noCache: 3 }, outputTokens: { total: 2, text: 2 } };
  const requests: Wire[] = [];
  const respond = async (options: LanguageModelV4CallOptions): Promise<Wire> => {
    const { abortSignal: _signal, ...request } = options;
    requests.push(request);
    const turn = request.prompt.filter(({ role }) => role === "assistant").length;
    const content =
      typeof responses === "function" ? await responses(turn, options) : (responses[turn] ?? responses.at(-1)!);
    const unified = content.some((part) => part.type === "tool-call" && !part.providerExecuted) ? "tool-calls" : "stop";
    return { content, finishReason: { unified, raw: unified }, usage, warnings: [] };
  };
  async function* toParts({ content, finishReason }: Wire): AsyncGenerator<Wire> {
    yield { type: "stream-start", warnings: [] };
    for (const [index, part] of content.entries())
      yield* typeof part === "function" ? await part() : toChunks(part, index);
    yield { type: "finish", finishReason, usage };
  }
  return {
    specificationVersion: "v4",
    provider: "mock",
    modelId,
    supportedUrls: {},
    requests,
    doGenerate: respond,
    doStream: async (options) => ({ stream: (ReadableStream as Wire).from(toParts(await respond(options))) }),
  };
}

export function toChunks(part: Wire, index: number): Wire[] {
  const { type, text, toolCallId: id = String(index), toolName, input, providerExecuted, providerMetadata } = part;
  if (type === "text" || type === "reasoning") {
    const deltas = text.split(/(?<= )/).map((delta: string) => ({ type: `${type}-delta`, id, delta }));
    return [{ type: `${type}-start`, id }, ...deltas, { type: `${type}-end`, id, providerMetadata }];
  }
  if (type !== "tool-call") return [part];
  return [
    { type: "tool-input-start", id, toolName, providerExecuted },
    { type: "tool-input-delta", id, delta: input },
    { type: "tool-input-end", id },
    part,
  ];
}
