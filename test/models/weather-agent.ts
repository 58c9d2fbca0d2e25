import { createOpenAICompatible } from "@ai-sdk/openai-compatible";
import { z } from "zod";
import {
  Agent,
  type AgentBuilder,
  type CallSettings,
  type LanguageModel,
  type MessageInput,
  tool,
} from "../../src/mod.ts";

export const City = z.object({ city: z.enum(["Oslo", "Rome"]) });

export function localModel(baseURL: string): LanguageModel {
  return createOpenAICompatible({ name: "llama", baseURL, includeUsage: true, supportsStructuredOutputs: true })(
    "chat",
  );
}

/** Makes the server generate exactly this many tokens. */
export function fixedLength(maxOutputTokens: number): CallSettings {
  return { temperature: 0, maxOutputTokens, providerOptions: { llama: { ignore_eos: true } } };
}

/** Returns an agent that must call its tool, and then answers. */
export function weatherAgent(url: string, onCall: (input: unknown) => void, answerTokens?: number): AgentBuilder {
  const execute = (input: unknown) => {
    onCall(input);
    return "sunny";
  };
  return Agent.builder("weather")
    .llm(localModel(url), { temperature: 0, maxOutputTokens: 60 })
    .tools([tool({ name: "weather", description: "The weather of a city", input: City, execute })])
    .prepareStep(({ messages }) => {
      if (messages.at(-1)?.role === "user") return { toolChoice: { type: "tool", toolName: "weather" } };
      return answerTokens ? { ...fixedLength(answerTokens), toolChoice: "none" } : {};
    });
}

/** The model was not trained on tools, and llama.cpp allows any text before a forced call, so it needs examples. */
export const weatherQuestion: { messages: MessageInput[] } = {
  messages: [...exampleTurn("Oslo"), ...exampleTurn("Rome"), { role: "user", content: "Weather in Oslo" }],
};

function exampleTurn(city: string): MessageInput[] {
  const call = { toolCallId: city, toolName: "weather" };
  return [
    { role: "user", content: `Weather in ${city}` },
    { role: "assistant", content: [{ type: "tool-call", ...call, input: { city } }] },
    { role: "tool", content: [{ type: "tool-result", ...call, output: { type: "text", value: "rainy" } }] },
    { role: "assistant", content: "It is rainy." },
  ];
}
