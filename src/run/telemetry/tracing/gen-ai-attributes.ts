/**
 * Attribute names from OpenTelemetry's GenAI semantic conventions 0.1.0. They are kept in one place because the conventions
 * are still unstable (https://github.com/open-telemetry/semantic-conventions-genai).
 */
import type { Attributes } from "./tracing-interface.ts";

export const genAi = {
  operation: "gen_ai.operation.name",
  provider: "gen_ai.provider.name",
  agent: "gen_ai.agent.name",
  conversation: "gen_ai.conversation.id",
  requestModel: "gen_ai.request.model",
  requestStream: "gen_ai.request.stream",
  responseModel: "gen_ai.response.model",
  responseId: "gen_ai.response.id",
  finishReasons: "gen_ai.response.finish_reasons",
  inputTokens: "gen_ai.usage.input_tokens",
  outputTokens: "gen_ai.usage.output_tokens",
  cacheReadTokens: "gen_ai.usage.cache_read.input_tokens",
  cacheWriteTokens: "gen_ai.usage.cache_write.input_tokens",
  reasoningTokens: "gen_ai.usage.reasoning.output_tokens",
  tokenModality: "gen_ai.token.modality",
  inputMessages: "gen_ai.input.messages",
  outputMessages: "gen_ai.output.messages",
  tool: "gen_ai.tool.name",
  toolType: "gen_ai.tool.type",
  toolCallId: "gen_ai.tool.call.id",
  toolArguments: "gen_ai.tool.call.arguments",
  toolResult: "gen_ai.tool.call.result",
} as const;

/** The cost of a model call in the currency of its price. The conventions have no name for it. */
export const costAttribute = "agentmatic.cost";

interface TokenCounts {
  readonly input: number;
  readonly output: number;
  readonly cacheRead?: number | undefined;
  readonly cacheWrite?: number | undefined;
  readonly reasoning?: number | undefined;
}

/** The totals include the cached and reasoning tokens, which backends price differently. */
export function usageAttributes(
  { input, output, cacheRead, cacheWrite, reasoning }: TokenCounts,
  cost: number,
): Attributes {
  return {
    [genAi.inputTokens]: input,
    [genAi.outputTokens]: output,
    ...(cacheRead ? { [genAi.cacheReadTokens]: cacheRead } : {}),
    ...(cacheWrite ? { [genAi.cacheWriteTokens]: cacheWrite } : {}),
    ...(reasoning ? { [genAi.reasoningTokens]: reasoning } : {}),
    ...(cost ? { [costAttribute]: cost } : {}),
  };
}

/** AI SDK providers that the conventions call something else. */
const providerNames: ReadonlyMap<string, string> = new Map([
  ["amazon-bedrock", "aws.bedrock"],
  ["bedrock", "aws.bedrock"],
  ["azure", "azure.ai.openai"],
  ["google", "gcp.gemini"],
  ["vertex", "gcp.vertex_ai"],
  ["moonshotai", "moonshot_ai"],
  ["xai", "x_ai"],
]);

/** Returns `gen_ai.provider.name` for an AI SDK provider ID, which also names the API: `openai.chat` gives `openai`. */
export function genAiProviderName(providerId: string): string {
  const [vendor = ""] = providerId.replace(/^google\.?vertex/i, "vertex").split(".", 1);
  return providerNames.get(vendor) ?? vendor;
}
