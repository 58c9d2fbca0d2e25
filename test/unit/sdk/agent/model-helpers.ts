/** Helpers for using the scripted model of `agentmatic/testing` in agent tests. */
import type {
  LanguageModelV4CallOptions,
  LanguageModelV4Content,
  LanguageModelV4GenerateResult,
  LanguageModelV4Prompt,
  LanguageModelV4ToolResultPart,
} from "@ai-sdk/provider";
import { type ScriptedModel, scriptedModel } from "../../../../src/testing/mod.ts";

export type { ScriptedModel } from "../../../../src/testing/mod.ts";
export type Answer = string | readonly LanguageModelV4Content[];

/** Creates a non-streaming model that picks its answer by the number of assistant messages in the prompt. */
export function scripted(
  answers: readonly Answer[],
  onCall?: (options: LanguageModelV4CallOptions) => void | Promise<void>,
): ScriptedModel {
  const model = scriptedModel(answers, onCall ? { onCall } : {});
  return {
    ...model,
    doStream: async () => {
      throw new Error("streaming was not expected");
    },
  };
}

export function generateResult(content: readonly LanguageModelV4Content[]): LanguageModelV4GenerateResult {
  const called = content.some(({ type }) => type === "tool-call");
  return {
    content: [...content],
    finishReason: { unified: called ? "tool-calls" : "stop", raw: undefined },
    usage: {
      inputTokens: { total: 1, noCache: 1, cacheRead: undefined, cacheWrite: undefined },
      outputTokens: { total: 1, text: 1, reasoning: undefined },
    },
    warnings: [],
  };
}

export function toolCallPart(toolCallId: string, toolName: string, input: unknown): LanguageModelV4Content {
  return { type: "tool-call", toolCallId, toolName, input: typeof input === "string" ? input : JSON.stringify(input) };
}

/** Returns the tool results at the end of a prompt. */
export function lastToolResults(prompt: LanguageModelV4Prompt): LanguageModelV4ToolResultPart[] {
  const last = prompt.at(-1);
  return last?.role === "tool" ? last.content.filter((part) => part.type === "tool-result") : [];
}
