import { expect, test, vi } from "vitest";
import { z } from "zod/v3";
import { Agent, Command, createReactAgent, MemorySaver, tool } from "../../../../../src/mod.ts";
import { systemPorts } from "../../../../../src/ports.ts";
import { scriptedModel, toolCall } from "../../../../../src/testing/mod.ts";
import { errorWith, nodeFailedWith } from "../../../../support/error-matchers.ts";

const failing = (statusCode: number) => scriptedModel([Object.assign(new Error("failed"), { statusCode })]);
const builder = () => Agent.builder("a").rateLimit({ initialMs: 1 });
const question = { messages: { role: "user", content: "Hi" } } as const;
const eu = "eu-west-1";
const inEurope = { name: "a", region: eu, llmRegion: eu, maxRetries: 0 };

test.each([
  [500, {}, 3],
  [502, { maxRetries: 4 }, 5],
  [429, { maxRetries: 0 }, 1],
  [401, {}, 1],
])("HTTP %i with %o is attempted %i times", async (status, settings, attempts) => {
  const llm = failing(status);
  const cause =
    status === 429 ? errorWith("ResourceExhausted", { status }) : expect.objectContaining({ statusCode: status });
  await expect(builder().llm(llm, settings).build().invoke("Hi")).rejects.toThrow(nodeFailedWith(cause));
  expect(llm.calls).toHaveLength(attempts);
});

test("a retry policy replaces the default retries", async () => {
  const llm = failing(500);
  await expect(
    builder().llm(llm).retryPolicy({ maxAttempts: 2, initialInterval: 1 }).build().invoke("Hi"),
  ).rejects.toThrow(nodeFailedWith(expect.objectContaining({ statusCode: 500 })));
  expect(llm.calls).toHaveLength(2);
});

test("a fallback has its own price and inherits the settings, but not the headers", async () => {
  const model = scriptedModel([{ content: "Half", finishReason: "length" }]);
  const agent = builder()
    .llm(failing(500), { temperature: 0, headers: { authorization: "secret" } })
    .fallbacks([{ model, seed: 1, price: { inputPerMillion: 1e6, outputPerMillion: 0 } }]);
  expect(await agent.build().invoke("Hi")).toMatchObject({ text: "Half", finishReason: "length", usage: { cost: 1 } });
  expect(model.calls[0]).toMatchObject({ temperature: 0, seed: 1 });
  expect(model.calls[0]?.headers).toBeUndefined();
});

test("a failure that a fallback hides is logged with its status but not its message", async () => {
  const log = vi.fn();
  const ports = { ...systemPorts, logger: { log } };
  await createReactAgent({ name: "a", llm: failing(401), fallbacks: [scriptedModel(["Hi"])], ports }).invoke(question);
  const text = expect.any(String);
  expect(log).toHaveBeenCalledWith("warn", text, { runId: text, model: text, error: "Error", status: 401 });
});

test("fallbacks outside the residency rule are skipped", async () => {
  const [outside, inside] = [scriptedModel(["no"]), scriptedModel(["yes"])];
  const fallbacks = [outside, { model: outside, region: "us-east-1" }, { model: inside, region: eu }];
  await createReactAgent({ ...inEurope, llm: failing(500), fallbacks }).invoke(question, { residency: [eu] });
  expect([outside.calls.length, inside.calls.length]).toEqual([0, 1]);
});

test("step models, summarizers and provider-executed tools do not inherit the model's region", async () => {
  const [llm, other] = [scriptedModel(["no"]), scriptedModel(["no"])];
  const search = { type: "provider", id: "test.search", args: {}, isProviderExecuted: true, inputSchema: z.object({}) };
  for (const options of [
    { prepareStep: () => ({ model: other }) },
    { contextWindow: { maxTokens: 1, summarize: { llm: other } } },
    { tools: [search] },
  ]) {
    const run = createReactAgent({ ...inEurope, llm, ...options }).invoke(
      { messages: [question.messages, question.messages] },
      { residency: [eu] },
    );
    await expect(run).rejects.toMatchObject({ code: "ResidencyViolation" });
  }
  expect([...llm.calls, ...other.calls]).toEqual([]);
});

test("an inactive tool does not run even if the model calls it", async () => {
  const execute = vi.fn();
  const agent = builder()
    .llm(scriptedModel([toolCall("pay", {}), "ok"]))
    .tools({ pay: { inputSchema: z.object({}), execute } })
    .prepareStep(() => ({ activeTools: [] }));
  expect((await agent.build().invoke("Hi")).messages[2]?.content).toMatchObject([{ output: { type: "error-text" } }]);
  expect(execute).not.toHaveBeenCalled();
});

test.each([
  ["approved", { needsApproval: true, execute: (): string => "paid" }, true, { value: "paid" }],
  ["rejected", { needsApproval: async () => true, execute: (): string => "paid" }, false, { type: "execution-denied" }],
  ["answered by the application", {}, "by hand", { value: "by hand" }],
])("an AI SDK tool interrupts the run and is %s", async (_name, definition, resume, output) => {
  const agent = builder()
    .llm(scriptedModel([toolCall("pay", {}), "ok"]))
    .tools({ pay: { inputSchema: z.object({}), ...definition } })
    .checkpoint(new MemorySaver())
    .build();
  expect((await agent.invoke("Hi", { threadId: "t" })).__interrupt__).toMatchObject([{ value: { tool: "pay" } }]);
  expect((await agent.invoke(new Command({ resume }), { threadId: "t" })).messages[2]?.content).toMatchObject([
    { output },
  ]);
});

test("zod 3 describes tool input and structured output", async () => {
  const llm = scriptedModel(['{"n":1}']);
  const input = z.object({ n: z.number() });
  const agent = builder()
    .llm(llm)
    .tools([tool({ name: "t", description: "T", input, execute: () => "" })])
    .output(input);
  expect((await agent.build().invoke("Hi")).output).toEqual({ n: 1 });
  const schema = { properties: { n: { type: "number" } } };
  expect(llm.calls[0]).toMatchObject({ tools: [{ inputSchema: schema }], responseFormat: { schema } });
});

test.each([
  ["llm.maxTokens", { maxTokens: 5 }],
  ["llm.temperature", { temperature: "hot" }],
  ["toolChoice", { toolChoice: { type: "tool", toolName: "missing" } }],
])("an invalid %s is rejected when the agent is built", (field, settings) => {
  expect(() =>
    builder()
      .llm(scriptedModel([]), settings as never)
      .build(),
  ).toThrow(expect.objectContaining({ code: "InvalidArgument", details: { field } }));
});
