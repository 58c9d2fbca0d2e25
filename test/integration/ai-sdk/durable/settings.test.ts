/** Tests the settings whose functions, timers or contexts behave differently unless a durable agent takes care of them. */
import { isStepCount, smoothStream, streamText, tool } from "ai";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { z } from "zod";
import { entrypoint } from "../../../../src/mod.ts";
import { durableCall, toolContext } from "../../../../src/sdk/ai-sdk/mod.ts";
import { collect } from "../../../support/collect.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { call, mockModel, say } from "./mock-model.ts";
import { createShop, deploy, failedWith, inputSchema, prompt, threadId } from "./shop.ts";

vi.stubEnv("AGENTMATIC_LOG", "error");

/** The wait makes the call replay. */
const sleep = (_: object, options: Wire) => toolContext(options).sleep(5);

test.each([
  ["an iterable", () => (ReadableStream as Wire).from(["started", "paid"])],
  ["an empty iterable", () => (ReadableStream as Wire).from([])],
  ["a promise", () => Promise.resolve("paid")],
])("a plain function that returns %s has the SDK's preliminary results", async (_what, execute) => {
  const { agent, plain } = createShop(execute);
  const read = async (result: Wire) =>
    (await collect<Wire>((await result).stream))
      .filter(({ type }) => type === "tool-result")
      .map(({ output, preliminary = false }) => ({ output, preliminary }));
  const expected = await read(plain.stream({ prompt } as Wire));
  expect(await read(agent.stream({ prompt }))).toEqual(expected);
  expect(await read(agent.stream({ prompt, experimental_transform: smoothStream({ delayInMs: null }) }))).toEqual(
    expected,
  );
  const settings: Wire = { ...plain.settings, prompt, stopWhen: isStepCount(2) };
  const direct = entrypoint("direct", (_: number, context) =>
    durableCall(context, { id: "a" }, (wrap) => read(streamText(wrap(settings)))),
  );
  expect(await direct.invoke(1)).toEqual(expected);
});

describe("prepareCall", () => {
  test.each([
    ["runs once if it changes only data", {}, 1],
    ["runs again for what cannot be stored, and keeps its first data", { headers: { key: "k-123" } }, 2],
  ])("%s", async (_what, more, runs) => {
    let count = 0;
    const prepareCall = (given: Wire) => {
      given.messages.push({ role: "user", content: `Note ${++count}` });
      return { ...given, ...more, instructions: `Version ${count}` };
    };
    const { agent, model } = createShop(sleep, { prepareCall });
    await agent.generate({ messages: [{ role: "user", content: prompt }], threadId });
    const [first, second] = model.requests;
    expect([second.prompt.slice(0, 3), second.headers, count]).toEqual([first.prompt, first.headers, runs]);
    expect(JSON.stringify(await collect(agent.graph.getStateHistory({ threadId })))).not.toContain("k-123");
  });

  test("fails the call if a replay lacks one of its tools", async () => {
    let count = 0;
    const prepareCall = (given: Wire) => ({ ...given, tools: count++ === 0 ? { ...given.tools } : {} });
    const { agent } = createShop(sleep, { prepareCall });
    await expect(agent.generate({ prompt })).rejects.toEqual(failedWith("FailedPrecondition"));
  });
});

test("a replay fails if it would tell the model that a finished tool has not run", async () => {
  const tools: Wire = {
    refund: tool({ inputSchema, execute: () => delete tools.refund }),
    sleep: tool({ inputSchema, execute: sleep }),
  };
  const model = mockModel([[call("a", "refund")], [call("b", "sleep")], [say("It is done.")]]);
  const { agent } = createShop(String, { model, tools });
  await expect(agent.generate({ prompt })).rejects.toEqual(failedWith("FailedPrecondition"));
});

describe.each(["generate", "stream"])("continuing a failed %s", (mode) => {
  test.each(["prepareCall", "prepareStep", "toolApproval"])("calls a %s that threw again", async (name) => {
    const [hook, refund] = [vi.fn().mockRejectedValueOnce(new Error("The database is down")), vi.fn()];
    const { agent } = createShop(refund, { [name]: hook, onStepError: () => undefined });
    await expect(agent[mode]({ prompt, threadId }).then(({ text }: Wire) => text)).rejects.toThrow();
    expect((await agent.graph.invoke(null, { threadId })).messages).toHaveLength(4);
    expect(refund).toHaveBeenCalledOnce();
  });
});

test.each([
  [40_000, "finish"],
  [70_000, "abort"],
])("chunkMs measures the gaps of %i ms between parallel tool calls", async (gapMs, end) => {
  vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
  onTestFinished(() => void vi.useRealTimers());
  const gap = () => vi.advanceTimersByTimeAsync(gapMs).then(() => []);
  const model = mockModel([[call("a", "refund"), gap, call("b", "refund"), gap, call("c", "refund")], [say("Done.")]]);
  const { agent, plain } = createShop(() => "paid", { model }, { checkpointer: undefined });
  const read = async (each: Wire) => {
    const { stream } = await each.stream({ prompt, timeout: { chunkMs: 60_000 } });
    const { type, reason } = (await collect<Wire>(stream)).at(-1);
    return { type, reason };
  };
  expect(await read(agent)).toEqual({ ...(await read(plain)), type: end });
});

describe("a caller in another process", () => {
  const runtimeContext = { key: "k-123" };

  test("gets the agent's own context and tools, which are not stored", async () => {
    const { agent } = await deploy(createShop(() => "paid", { runtimeContext }).plain);
    const onStart = vi.fn();
    const { finalStep } = await agent.generate({ prompt, threadId, onStart });
    expect(onStart.mock.calls[0]![0]).toMatchObject({ runtimeContext, tools: agent.tools });
    expect([finalStep.runtimeContext, finalStep.toolsContext]).toEqual([runtimeContext, {}]);
    expect(JSON.stringify(await agent.graph.getState({ threadId }))).not.toContain("k-123");
  });

  test("gets an error for a context that exists only on the worker", async () => {
    const { agent } = await deploy(createShop(() => "paid", { prepareStep: () => ({ runtimeContext }) }).plain);
    const unsupported = errorWith("Unsupported", { field: "runtimeContext" });
    const { finalStep } = await agent.generate({ prompt, onStepEnd: JSON.stringify });
    expect(() => finalStep.runtimeContext).toThrow(unsupported);
    await expect(agent.generate({ prompt, onStepEnd: (step: Wire) => step.runtimeContext })).rejects.toEqual(
      unsupported,
    );
  });

  test("sends a page the input from which the SDK validates an approval", async () => {
    const refund = tool({ inputSchema: z.object({ n: z.number().transform((n) => n * 100) }), execute: () => "paid" });
    const model = mockModel([[call("a", "refund", { n: 2 })]]);
    const { plain } = createShop(String, { model, tools: { refund }, toolApproval: { refund: "user-approval" } });
    const read = async (each: Wire) =>
      (await collect<Wire>((await each.stream({ prompt })).toUIMessageStream())).map((chunk) => chunk.inputSchemaInput);
    expect(await read((await deploy(plain)).agent)).toEqual(await read(plain));
  });
});
