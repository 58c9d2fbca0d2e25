import { expect, test } from "vitest";
import { createReactAgent } from "../../../../../src/mod.ts";
import { scriptedModel, virtualPorts } from "../../../../../src/testing/mod.ts";

const httpError = (statusCode: number, message: string, details: object[] = []) =>
  Object.assign(new Error(message), { statusCode, responseBody: JSON.stringify({ error: { message, details } }) });

const history = [
  { role: "user", content: "I am Ada" },
  { role: "assistant", content: "Hello" },
  { role: "user", content: "Who am I?" },
] as const;

/** Runs a turn whose first requests fail. Plain objects arrive as error parts of the stream. */
async function runTurn(...errors: object[]) {
  const ports = virtualPorts();
  const model = scriptedModel(() => "ok");
  const llm: typeof model = {
    ...model,
    doStream: async (options) => {
      const error = errors.shift();
      if (!error) return await model.doStream(options);
      if (error instanceof Error) throw error;
      return { stream: new ReadableStream({ start: (controller) => controller.enqueue({ type: "error", error }) }) };
    },
  };
  const startMs = ports.clock.monotonicMs();
  // An idle timeout makes the agent stream.
  const graph = createReactAgent({ name: "a", llm, ports, timeout: { idleTimeout: 10_000 } });
  await ports.settle(graph.invoke({ messages: history }));
  return { sentMessages: model.calls[0]?.prompt.length, virtualMs: ports.clock.monotonicMs() - startMs };
}

test.each([
  ["OpenAI Chat", 400, "This model's maximum context length is 8192 tokens."],
  ["OpenAI Responses", 400, "Your input exceeds the context window of this model"],
  ["OpenAI's usage tier", 429, "Request too large for gpt-4o on tokens per min (TPM): Limit 30000, Requested 40000."],
  ["Anthropic", 400, "prompt is too long: 300000 tokens > 200000 maximum"],
  ["Anthropic with max_tokens", 400, "input length and `max_tokens` exceed context limit"],
  ["Gemini", 400, "The input token count (2000000) exceeds the maximum number of tokens allowed (1048576)."],
  [
    "Vertex AI",
    400,
    "Unable to submit request because the input token count is 70000 but model only supports up to 65536.",
  ],
  ["Bedrock", 400, "Input is too long for requested model."],
  ["xAI", 400, "This model's maximum prompt length is 131072"],
  ["Groq", 400, "Please reduce the length of the messages or completion."],
  ["Cohere", 400, "too many tokens: total number of tokens in the prompt cannot exceed 128000"],
  ["llama.cpp", 400, "the request exceeds the available context size"],
  ["Kimi", 400, "exceeded model token limit"],
  ["Qwen", 400, "Range of input length should be [1, 30720]"],
  ["GLM", 400, "Prompt exceeds max length"],
])("a prompt that is too long for %s is trimmed", async (_vendor, status, message) => {
  expect(await runTurn(httpError(status, message))).toMatchObject({ sentMessages: 1 });
});

test.each([
  httpError(429, "Too many tokens, please wait before trying again."),
  { message: "Too many tokens, please wait before trying again." },
  { message: "Slow down", code: 429 },
])("throttling is retried as a rate limit and keeps the history: %j", async (error) => {
  expect(await runTurn(error, error, error)).toMatchObject({ sentMessages: history.length });
});

test("waits for the delay in the body of a Gemini rate-limit response", async () => {
  const retryInfo = { "@type": "type.googleapis.com/google.rpc.RetryInfo", retryDelay: "41.5s" };
  expect((await runTurn(httpError(429, "Quota exceeded", [retryInfo]))).virtualMs).toBeGreaterThanOrEqual(41_500);
});

test.each([
  "Your credit balance is too low to access the Anthropic API.",
  "You have reached your specified workspace API usage limits.",
  "API key not valid. Please pass a valid API key.",
])("an account error with status 400 is not blamed on the history: %s", async (message) => {
  const llm = scriptedModel([httpError(400, message), "ok"], { by: "call" });
  const messages = [...history, { role: "user", content: "Are you there?" } as const];
  await expect(createReactAgent({ name: "a", llm }).invoke({ messages })).rejects.toMatchObject({ code: "NodeFailed" });
});
