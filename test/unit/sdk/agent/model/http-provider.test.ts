/** Runs agents against a local HTTP model server through a real AI SDK provider. */
import { createOpenAICompatible } from "@ai-sdk/openai-compatible";
import { afterEach, expect, test, vi } from "vitest";
import { z } from "zod";
import { Agent, createReactAgent, MemorySaver, tool } from "../../../../../src/mod.ts";
import { systemPorts } from "../../../../../src/ports.ts";
import { byTurn, ModelServer, type Script } from "../../../../support/agents/model-server.ts";
import { collect } from "../../../../support/collect.ts";
import { errorWith, invalidField, mentioning } from "../../../../support/error-matchers.ts";
import { until } from "../../../../support/wait.ts";

const servers: ModelServer[] = [];
afterEach(async () => {
  for (const server of servers.splice(0)) await server[Symbol.asyncDispose]();
});

async function serve(script: Script, name = "agent") {
  const server = await ModelServer.listen(script);
  servers.push(server);
  const provider = createOpenAICompatible({
    name: "test",
    baseURL: server.url,
    apiKey: "none",
    includeUsage: true,
    supportsStructuredOutputs: true,
  });
  const llm = provider("small");
  return { server, llm, agent: Agent.builder(name).llm(llm) };
}

const weather = tool({
  name: "weather",
  description: "The weather of a city",
  input: z.object({ city: z.string() }),
  execute: ({ city }) => ({ city, degrees: city.length }),
});
const clock = tool({
  name: "clock",
  description: "The time of a city",
  input: z.object({ city: z.string(), zone: z.string().optional() }),
  execute: ({ city }) => `noon in ${city}`,
});
const twoTools = byTurn([
  {
    text: "Let me look.",
    calls: [
      { id: "c1", name: "weather", arguments: { city: "Oslo" } },
      { id: "c2", name: "clock", arguments: { city: "Oslo" } },
    ],
    tokens: { input: 100, output: 20 },
  },
  { text: "It is 4 degrees, and noon.", tokens: { input: 150, output: 10, cached: 100 } },
]);

for (const streamed of [false, true]) {
  test(`exchanges tool calls, results and usage over HTTP (streamed: ${streamed})`, async () => {
    const { server, agent } = await serve(twoTools);
    const price = { inputPerMillion: 10, outputPerMillion: 100, cachedInputPerMillion: 1 };
    const built = agent.tools([weather, clock]).system("Be brief.").price(price).checkpoint(new MemorySaver()).build();
    let streamedText = "";
    const tools: unknown[] = [];
    if (streamed) {
      for await (const part of built.stream("Oslo?", { threadId: "t", streamMode: "messages" })) {
        const [chunk] = part as [{ type: string; delta: string; toolName: string }];
        if (chunk.type === "text-delta") streamedText += chunk.delta;
        if (chunk.type === "tool-input-start") tools.push(chunk.toolName);
      }
      expect(streamedText).toBe("Let me look.It is 4 degrees, and noon.");
      expect(tools).toEqual(["weather", "clock"]);
    } else {
      expect((await built.invoke("Oslo?", { threadId: "t" })).text).toBe("It is 4 degrees, and noon.");
    }
    const { messages, usage } = (await built.graph.getState({ threadId: "t" }))!.values;
    expect(messages.map(({ role }) => role)).toEqual(["user", "assistant", "tool", "tool", "assistant"]);
    expect(usage).toMatchObject({ calls: 2, inputTokens: 250, outputTokens: 30 });
    expect(usage.cost).toBeCloseTo((150 * 10 + 100 * 1 + 30 * 100) / 1e6, 12);
    expect(server.requests.map(({ body }) => body.stream === true)).toEqual([streamed, streamed]);
    const last = server.requests[1]!.body;
    expect(last.messages.map(({ role }) => role)).toEqual(["system", "user", "assistant", "tool", "tool"]);
    expect(last.messages.slice(3)).toMatchObject([
      { tool_call_id: "c1", content: '{"city":"Oslo","degrees":4}' },
      { tool_call_id: "c2", content: "noon in Oslo" },
    ]);
    expect(last.tools?.map((offered) => offered.function.name)).toEqual(["weather", "clock"]);
  });
}

test("streams tokens before the response is complete", async () => {
  const firstTokenReceived = Promise.withResolvers<void>();
  const { agent } = await serve([
    { text: "one two", between: (index) => (index === 1 ? firstTokenReceived.promise : undefined) },
  ]);
  const words: string[] = [];
  for await (const part of agent.build().stream("go", { streamMode: "messages" })) {
    const [chunk, metadata] = part as [{ delta: string }, Record<string, unknown>];
    words.push(chunk.delta);
    expect(metadata).toMatchObject({ node: "agent", graph: "agent", model: "small" });
    // The server waits for this, so the test would hang if tokens were buffered.
    firstTokenReceived.resolve();
  }
  expect(words).toEqual(["one ", "two"]);
});

test("waits as long as the Retry-After headers ask", async () => {
  const { server, llm } = await serve([
    { status: 429, headers: { "retry-after-ms": "40" } },
    { status: 529, headers: { "retry-after": "0.07" } },
    { text: "at last" },
  ]);
  // Timers skip ahead, while the clock stands still during requests.
  let nowMs = 0;
  const clock = { monotonicMs: () => nowMs, wallMs: () => nowMs };
  const after = vi.fn((delayMs: number, run: () => void) => {
    nowMs += delayMs;
    return systemPorts.timers.after(0, run);
  });
  const ports = { ...systemPorts, clock, timers: { after }, random: { next: () => 0 } };
  await createReactAgent({ name: "a", llm, ports }).invoke({ messages: { role: "user", content: "go" } });
  expect(after.mock.calls.map(([delayMs]) => delayMs)).toEqual([40, 70]);
  expect(server.requests).toHaveLength(3);
});

test("fails immediately with retryAfterMs if Retry-After exceeds the run's deadline", async () => {
  const { server, agent } = await serve([{ status: 429, headers: { "retry-after": "60" } }]);
  const failed = agent.build().invoke("go", { timeout: 20_000 });
  await expect(failed).rejects.toMatchObject({
    code: "NodeFailed",
    details: { node: "agent" },
    message: mentioning(429, 60_000),
    cause: { code: "ResourceExhausted", retryAfterMs: 60_000 },
  });
  expect(server.requests).toHaveLength(1);
});

test("does not retry a 429 with rateLimit(false)", async () => {
  const { server, agent } = await serve([{ status: 429 }]);
  await expect(agent.rateLimit(false).build().invoke("go")).rejects.toMatchObject({ cause: { statusCode: 429 } });
  expect(server.requests).toHaveLength(1);
});

test("fails with BudgetExceeded before the call that would exceed the budget", async () => {
  const { server, agent } = await serve(twoTools);
  const saver = new MemorySaver();
  const built = agent.tools([weather, clock]).budget({ tokens: 200 }).checkpoint(saver).build();
  // 120 tokens are used, and the next prompt has at least the 100 tokens of the previous one.
  await expect(built.invoke("Oslo?", { threadId: "t", runId: "r" })).rejects.toMatchObject({
    code: "BudgetExceeded",
    details: { node: "agent", kind: "tokens", used: 120, allowed: 200 },
  });
  expect(server.requests).toHaveLength(1);
  expect(await saver.getRun("r")).toMatchObject({
    state: { status: "failed", outcome: { error: { code: "BudgetExceeded" } } },
  });
  // The run's budget overrides the agent's, and the thread resumes from its last checkpoint.
  expect((await built.invoke(null, { threadId: "t", budget: { tokens: 1_000 } })).text).toMatch(/^It is/);
});

test("enforces a cost budget and rejects one without a price", async () => {
  const { agent } = await serve(twoTools);
  const saver = new MemorySaver();
  const built = agent.tools([weather, clock]).checkpoint(saver).build();
  const call = (threadId: string) => built.invoke("Oslo?", { threadId, budget: { cost: 0.002 } });
  await expect(call("t")).rejects.toMatchObject({ cause: errorWith("FailedPrecondition", {}, "budget.cost", "price") });
  const priced = await serve(twoTools);
  const other = priced.agent.tools([weather, clock]).price({ inputPerMillion: 10, outputPerMillion: 50 }).build();
  await expect(other.invoke("Oslo?", { budget: { cost: 0.002 } })).rejects.toMatchObject({
    code: "BudgetExceeded",
    details: { kind: "cost", used: 0.002, allowed: 0.002 },
  });
});

test("opens the circuit breaker for all runs after repeated failures", async () => {
  const { server, agent } = await serve(() => ({ status: 500 }));
  const built = agent
    .retryPolicy({ maxAttempts: 1 })
    .circuitBreaker({ service: `model ${crypto.randomUUID()}`, failures: 2, resetMs: 60_000 })
    .build();
  for (let run = 0; run < 2; run++) {
    await expect(built.invoke("go")).rejects.toMatchObject({ code: "NodeFailed", cause: { statusCode: 500 } });
  }
  await expect(built.invoke("go")).rejects.toMatchObject({
    code: "CircuitOpen",
    details: { state: "open" },
    retryAfterMs: expect.any(Number),
  });
  expect(server.requests).toHaveLength(2);
});

for (const streamed of [false, true]) {
  test(`fails on a truncated response unless a policy retries it (streamed: ${streamed})`, async () => {
    const text = "one two three";
    const script: Script = (_request, index) => (index === 0 ? { text, breakAfter: 2 } : { text });
    const { server, agent } = await serve(script);
    const plain = agent.retryPolicy({ maxAttempts: 1 }).build();
    const once = streamed ? collect(plain.stream("go", { streamMode: "messages" })) : plain.invoke("go");
    await expect(once).rejects.toMatchObject({ code: "NodeFailed" });
    expect(server.requests.splice(0)).toHaveLength(1);
    const llm = createOpenAICompatible({ name: "test", baseURL: server.url })("small");
    const retryPolicy = { maxAttempts: 2, initialInterval: 1 };
    const graph = createReactAgent({ name: "a", llm, retryPolicy });
    const input = { messages: { role: "user", content: "go" } } as const;
    const seen: [string, number][] = [];
    if (streamed) {
      for await (const part of graph.stream(input, { streamMode: "messages" })) {
        const [{ delta }, { retryAttempt }] = part as [{ delta: string }, { retryAttempt: number }];
        seen.push([delta, retryAttempt]);
      }
      // Bun 1.4.5 discards unread data when a connection breaks.
      if (!("Bun" in globalThis)) expect(seen[0]).toEqual(["one ", 1]);
      // The retry streams the whole response again with a higher attempt number.
      expect(seen.filter(([, attempt]) => attempt === 2).map(([word]) => word)).toEqual(["one ", "two ", "three"]);
    } else {
      const { messages } = await graph.invoke(input);
      expect(messages.at(-1)).toMatchObject({ content: [{ type: "text", text: "one two three" }] });
    }
    expect(server.requests).toHaveLength(2);
  });
}

for (const streamed of [false, true]) {
  test(`aborts the request of a cancelled run (streamed: ${streamed})`, async () => {
    const never = new Promise<never>(() => undefined);
    const { server, agent } = await serve([
      streamed ? { text: "one two", between: (index) => (index === 1 ? never : undefined) } : { before: never },
    ]);
    const cancel = new AbortController();
    const built = agent.build();
    const config = { signal: cancel.signal };
    const run = streamed
      ? collect(built.stream("go", { ...config, streamMode: "messages" }))
      : built.invoke("go", config);
    run.catch(() => undefined);
    await until(() => server.requests.length === 1, { what: "the request" });
    expect(server.requests[0]!.aborted).toBe(false);
    cancel.abort();
    await expect(run).rejects.toMatchObject({ code: "Cancelled" });
    await until(() => server.requests[0]!.aborted, { what: "the request to be aborted" });
  });
}

test("sends the output schema to the provider and validation errors back to the model", async () => {
  const schema = z.object({ city: z.string(), degrees: z.number().min(-90) });
  const call = { calls: [{ id: "c", name: "weather", arguments: { city: "Oslo" } }] };
  const wrong = { text: '{"city":"Oslo","degrees":"four"}' };
  const right = { text: '{"city":"Oslo","degrees":4}' };
  const { server, agent } = await serve([call, wrong, right]);
  const { output, messages, usage } = await agent.tools([weather]).output(schema).build().invoke("Oslo?");
  expect(output).toEqual({ city: "Oslo", degrees: 4 });
  // This compiles only if the output has the schema's type.
  expect(output?.degrees.toFixed(1)).toBe("4.0");
  expect(messages.map(({ role }) => role)).toEqual(["user", "assistant", "tool", "assistant"]);
  expect(usage.calls).toBe(3);
  // A compatible server may be unable to call tools under a response format.
  expect(server.requests[0]!.body.response_format).toBeUndefined();
  expect(JSON.stringify(server.requests[0]!.body.messages[0])).toContain("degrees");
  expect(server.requests[2]!.body.response_format).toMatchObject({
    type: "json_schema",
    json_schema: { schema: { type: "object", required: ["city", "degrees"], additionalProperties: false } },
  });
  const retryMessages = server.requests[2]!.body.messages;
  expect(retryMessages.slice(-2)).toMatchObject([
    { role: "assistant", content: wrong.text },
    { role: "user", content: expect.stringMatching(/output\.degrees: .*number/) },
  ]);
});

test("fails after three responses that do not match the output schema", async () => {
  const { server, agent } = await serve(() => ({ text: "It is 4 degrees." }));
  const built = agent.output(z.object({ degrees: z.number() })).build();
  await expect(built.invoke("Oslo?")).rejects.toMatchObject({
    code: "NodeFailed",
    cause: invalidField("output", 3, "JSON"),
  });
  expect(server.requests).toHaveLength(3);
});
