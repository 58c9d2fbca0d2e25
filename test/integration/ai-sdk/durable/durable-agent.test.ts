/** Tests what a durable agent adds to the plain one: pauses, limits, threads and chats. */
import {
  type Agent,
  APICallError,
  createAgentUIStream,
  generateText,
  isStepCount,
  Output,
  streamText,
  ToolLoopAgent,
  tool,
} from "ai";
import { describe, expect, expectTypeOf, onTestFinished, test, vi } from "vitest";
import { z } from "zod";
import { Command, entrypoint, MemorySaver } from "../../../../src/mod.ts";
import { chatHandler, durable, durableCall, toolContext } from "../../../../src/sdk/ai-sdk/mod.ts";
import { checkCrashes } from "../../../../src/testing/mod.ts";
import { collect } from "../../../support/collect.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { inApp } from "../../../support/in-app.ts";
import { until } from "../../../support/wait.ts";
import { api, TestChat } from "../../../unit/sdk/ai-sdk/test-chat.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { call, mockModel, say } from "./mock-model.ts";
import { createShop, deploy, failedWith, inputSchema, prompt, script, threadId } from "./shop.ts";

vi.stubEnv("AGENTMATIC_LOG", "error");

test("keeps the types of the agent's options, tools and output", async () => {
  const plain = new ToolLoopAgent({
    model: mockModel([[call("a", "refund")], [say('{"total":9}')]]),
    callOptionsSchema: z.object({ tier: z.string() }),
    tools: { refund: tool({ inputSchema, execute: () => 9 }) },
    output: Output.object({ schema: z.object({ total: z.number() }) }),
  });
  const agent = durable(plain, { name: "typed" });
  expectTypeOf(agent).toExtend<Agent<{ tier: string }, typeof plain.tools, Wire, Wire>>();
  const { output, staticToolResults } = await agent.generate({ prompt, options: { tier: "gold" } });
  expectTypeOf(output).toEqualTypeOf<{ total: number }>();
  expectTypeOf(staticToolResults[0]!.output).toEqualTypeOf<number>();
  expect([output, staticToolResults[0]!.output]).toEqual([{ total: 9 }, 9]);
});

test.each([true, false])("keeps apart the calls of two agents that share a runId (stored: %s)", async (isStored) => {
  const ask = async (name: string) => {
    const plain = new ToolLoopAgent({ model: mockModel([[say(name)]]) });
    const agent = durable(plain, { name, ...(isStored && { checkpointer: new MemorySaver() }) });
    const seen: string[] = [];
    const { text } = await agent.generate({ prompt, runId: "order-7", onStepEnd: (step) => void seen.push(step.text) });
    return [text, ...seen];
  };
  // The first call loads the modules, after which two calls start in the same turn.
  await ask("first");
  expect(await Promise.all([ask("billing"), ask("shipping")])).toEqual([
    ["billing", "billing"],
    ["shipping", "shipping"],
  ]);
});

test("works with the SDK's own UI helper", async () => {
  const uiMessages = [{ id: "m", role: "user", parts: [say(prompt)] }];
  const { agent, plain } = createShop(() => "paid");
  const read = async (each: Wire) =>
    (await collect<Wire>(await createAgentUIStream({ agent: each, uiMessages }))).map(({ type }) => type);
  expect(await read(agent)).toEqual(await read(plain));
});

describe("tools", () => {
  test.each(["generate", "stream"])(
    "sleep and start children during %s, and nothing finished repeats",
    async (mode) => {
      const child = entrypoint("double", (n: number) => n * 2);
      const [keys, charge, onStepStart] = [new Set<string>(), vi.fn(), vi.fn()];
      const responses = [[call("a", "refund")], [say("Wait."), call("a", "refund")], [say("It is done.")]];
      const refund = async (_: object, options: Wire) => {
        const context = toolContext(options);
        keys.add(context.idempotencyKey);
        await context.task("charge", charge);
        await context.sleep(5);
        return await context.runChild(child as Wire, 21);
      };
      const { plain, model } = createShop(refund, { model: mockModel(responses), onStepStart });
      const agent: Wire = (await inApp({ shop: durable(plain, { name: "shop" }), child })).graphs.shop;
      const result = await agent[mode]({ prompt, threadId });
      if (mode === "stream") expect((await collect(result.textStream)).join("")).toBe("Wait.It is done.");
      expect((await result.toolResults).map(({ output }: Wire) => output)).toEqual([42, 42]);
      expect([keys.size, charge.mock.calls.length, model.requests.length, onStepStart.mock.calls.length]).toEqual([
        2, 2, 3, 3,
      ]);
      expect((await agent.graph.getState({ threadId })).values.usage).toMatchObject({ calls: 3, inputTokens: 9 });
    },
  );

  test("an interrupt reaches the caller instead of the model", async () => {
    const { agent, model } = createShop((_, options) => toolContext(options).interrupt("How much?"));
    await expect(agent.generate({ prompt, threadId })).rejects.toEqual(
      errorWith("FailedPrecondition", { reason: "interrupted" }),
    );
    await agent.graph.invoke(new Command({ resume: 9 }), { threadId });
    expect(model.requests.map((each: Wire) => each.prompt.at(-1).content[0].output?.value)).toEqual([undefined, 9]);
  });

  test("calls that share an ID keep their own results in a replay", async () => {
    const model = mockModel([[call("a", "echo", { n: 1 }), call("a", "echo", { n: 2 })], [say("Done.")]]);
    const execute = ({ n }: Wire, options: Wire) =>
      toolContext(options)
        .sleep(n * 5)
        .then(() => n);
    const { agent } = createShop(execute, {
      model,
      tools: { echo: tool({ inputSchema: z.object({ n: z.number() }), execute }) },
    });
    const { toolResults } = await agent.generate({ prompt });
    expect(toolResults.map(({ input, output }: Wire) => input.n === output)).toEqual([true, true]);
  });
});

describe("approvals", () => {
  const settings = () => ({ toolApproval: { refund: "user-approval" } });
  const approve = ({ content }: Wire) => {
    const { approvalId } = content.find(({ type }: Wire) => type === "tool-approval-request");
    return [{ role: "tool", content: [{ type: "tool-approval-response", approvalId, approved: true }] }];
  };

  test("are interrupts for the Inbox, and cannot be answered twice", async () => {
    const refund = vi.fn(() => "paid");
    const { agent } = createShop(refund, settings());
    const asked = await agent.generate({ prompt, threadId });
    const { interrupts } = await agent.graph.getState({ threadId });
    expect(interrupts).toMatchObject([{ value: { type: "approval", tool: "refund", toolCallId: "a" } }]);
    await agent.graph.invoke(new Command({ resume: true }), { threadId });
    await expect(agent.generate({ messages: approve(asked), threadId })).rejects.toEqual(failedWith("Conflict"));
    expect(refund).toHaveBeenCalledOnce();
  });

  test("run their tool once, also if the call that answered was cancelled", async () => {
    const controller = new AbortController();
    const refund = vi.fn((_: object, { toolCallId }: Wire) => (toolCallId === "a" ? controller.abort() : "paid"));
    const model = mockModel([[call("a", "refund"), call("b", "refund")], [say("It is done.")]]);
    const { agent } = createShop(refund, { ...settings(), model });
    const { content } = await agent.generate({ prompt, threadId });
    const [first, second] = [approve({ content }), approve({ content: content.toReversed() })];
    await expect(agent.generate({ messages: first, threadId, abortSignal: controller.signal })).rejects.toThrow();
    await expect(agent.generate({ messages: first, threadId })).rejects.toEqual(failedWith("Conflict"));
    await agent.generate({ messages: second, threadId });
    expect(refund.mock.calls.map(([, { toolCallId }]) => toolCallId)).toEqual(["a", "b"]);
    const results = model.requests.at(-1).prompt.at(-1).content;
    expect(results.map(({ output }: Wire) => output.value)).toEqual([
      expect.stringContaining("may or may not"),
      "paid",
    ]);
  });

  test("stay open if the call that answers has invalid options", async () => {
    const refund = vi.fn(() => "paid");
    const { agent } = createShop(refund, { ...settings(), callOptionsSchema: z.string() });
    const messages = approve(await agent.generate({ prompt, threadId, options: "gold" }));
    await expect(agent.generate({ messages, threadId, options: 7 })).rejects.toThrow();
    await agent.generate({ messages, threadId, options: "gold" });
    expect(refund).toHaveBeenCalledOnce();
  });

  test("that the next message ignores are reported to the model as not executed", async () => {
    const { agent, model } = createShop(() => "paid", settings());
    await agent.generate({ prompt, threadId });
    await agent.generate({ prompt: "Never mind", threadId });
    expect(model.requests[1].prompt[2].content[0].output.value).toMatch(/^not executed/);
  });
});

describe("threads", () => {
  test("reject a history that they already have", async () => {
    const { agent } = createShop(() => "paid");
    const { responseMessages } = await agent.generate({ prompt, threadId });
    const messages = [{ role: "user", content: prompt }, ...responseMessages, { role: "user", content: "Thanks" }];
    await expect(agent.generate({ messages, threadId })).rejects.toEqual(failedWith("InvalidArgument"));
  });

  test.each(["in process", "on a cluster"])("a repeated run ID gets the stored result %s", async (where) => {
    const shop = createShop(() => "paid");
    const { agent } = where === "in process" ? shop : await deploy(shop.plain);
    const read = async () =>
      (await collect((await agent.stream({ prompt, threadId, runId: "r" })).textStream)).join("");
    expect([await read(), await read()]).toEqual(["One moment.It is done.", "One moment.It is done."]);
    expect(shop.model.requests).toHaveLength(2);
  });
});

describe.each(["in process", "on a cluster"])("failures %s", (where) => {
  const open = async (shop: Wire) => (where === "in process" ? shop : await deploy(shop.plain)).agent;

  test("a model's error keeps its class, and continuing the run repeats only that request", async () => {
    let isDown = true;
    const model = mockModel((turn) => {
      if (turn === 1 && isDown)
        throw new APICallError({ message: "Bad", url: "", requestBodyValues: {}, statusCode: 400 });
      return script[turn]!;
    });
    const refund = vi.fn(() => "paid");
    const agent = await open(createShop(refund, { model }));
    const error = await agent.generate({ prompt, threadId }).catch((thrown: unknown) => thrown);
    expect(APICallError.isInstance(error) && error instanceof APICallError && error.statusCode).toBe(400);
    const parts = await collect<Wire>((await agent.stream({ prompt })).stream);
    expect(parts.filter(({ type }) => type === "error")).toMatchObject([{ error: { statusCode: 400 } }]);
    isDown = false;
    expect((await agent.graph.invoke(null, { threadId })).messages).toHaveLength(4);
    expect(refund).toHaveBeenCalledTimes(2);
  });

  test("an abort cancels the run and ends the stream", async () => {
    const [controller, onAbort] = [new AbortController(), vi.fn()];
    const hang = (_: object, { abortSignal }: Wire) => {
      controller.abort();
      return new Promise((resolve) => abortSignal.addEventListener("abort", resolve));
    };
    const agent = await open(createShop(hang, { onAbort }));
    const result = await agent.stream({ prompt, threadId, abortSignal: controller.signal });
    expect((await collect<Wire>(result.stream)).at(-1).type).toBe("abort");
    await expect(result.text).rejects.toBe(controller.signal.reason);
    await until(() => onAbort.mock.calls.length === 1, { what: "the expected state" });
  });
});

describe("limits", () => {
  const inEurope = { residency: "eu", region: "eu-west-1", llmRegion: "eu-west-1" };

  test("residency covers a model that a later step selects by its ID", async () => {
    const other = mockModel(script, "other");
    vi.stubGlobal("AI_SDK_DEFAULT_PROVIDER", { languageModel: () => other });
    onTestFinished(() => void vi.stubGlobal("AI_SDK_DEFAULT_PROVIDER", undefined));
    const settings = { prepareStep: ({ stepNumber }: Wire) => (stepNumber === 1 ? { model: "vendor/other" } : {}) };
    const checkpointer = new MemorySaver({ region: "eu-west-1" });
    const { agent } = createShop(() => "paid", settings, { ...inEurope, checkpointer });
    await expect(agent.generate({ prompt })).rejects.toEqual(failedWith("ResidencyViolation"));
    expect(other.requests).toEqual([]);
    const declared = createShop(() => "paid", settings, { ...inEurope, checkpointer, llmRegion: () => "eu-north-1" });
    expect((await declared.agent.generate({ prompt })).finalStep.model.modelId).toBe("other");
  });

  test("a budget stops the call before the request that would exceed it", async () => {
    const price = { inputPerMillion: 1e6, outputPerMillion: 1e6 };
    const { agent, model } = createShop(() => "paid", {}, { price, budget: { cost: 6 } });
    await expect(agent.generate({ prompt })).rejects.toEqual(failedWith("BudgetExceeded"));
    expect(model.requests).toHaveLength(1);
  });

  test("the usage of an agent inside a tool counts for the run", async () => {
    const clerk = durable(new ToolLoopAgent({ model: mockModel([[say("Fine.")]]) }), { name: "clerk" });
    const { agent } = createShop(async () => (await clerk.generate({ prompt })).text);
    expect((await agent.generate({ prompt, threadId })).toolResults[0].output).toBe("Fine.");
    expect((await agent.graph.getState({ threadId })).values.usage.calls).toBe(3);
  });
});

describe("what cannot be durable is rejected by name", () => {
  const unsupported = (field: string) => errorWith("Unsupported", { field });

  test("in the agent", () => {
    class Custom extends ToolLoopAgent {
      override generate(): never {
        throw new Error("unused");
      }
    }
    expect(() => createShop(String, { experimental_toolCallers: {} })).toThrow(unsupported("experimental_toolCallers"));
    expect(() => durable(new Custom({ model: mockModel([]) }), { name: "a" })).toThrow(unsupported("agent.generate"));
    expect(() => durable({} as Wire, { name: "a" })).toThrow(invalidField("agent"));
  });

  test("in a call", async () => {
    const { agent } = await deploy(createShop(String).plain);
    for (const field of ["experimental_sandbox", "experimental_steering", "experimental_transform"])
      await expect(agent.stream({ prompt, [field]: () => undefined })).rejects.toEqual(unsupported(field));
    await expect(agent.stream({ prompt, threadID: "t" })).rejects.toEqual(errorWith("InvalidArgument"));
  });
});

describe("a step that is stopped while its tools run", () => {
  /** Call `a` finishes, and then `b` calls `block`. */
  const open = (block: (options: Wire) => unknown, more: object = {}) => {
    const execute = (_: object, options: Wire) => (options.toolCallId === "a" ? "paid" : block(options));
    const model = mockModel([[...script[0]!, call("b", "refund")], script[1]!]);
    return createShop(execute, { model, toolCallConcurrency: 1, tools: { refund: { inputSchema, execute, ...more } } });
  };
  const lastPrompt = ({ requests }: Wire) =>
    requests
      .at(-1)
      .prompt.map(({ content }: Wire) =>
        content.map((part: Wire) => part.text ?? part.output?.value ?? part.toolCallId),
      );
  const promptWith = (result: unknown) => [
    [prompt],
    ["One moment.", "a", "b"],
    [result, expect.stringContaining("may or may not")],
    ["Well?"],
  ];

  test.each([
    ["generate", {}, "paid"],
    ["stream", { toModelOutput: () => ({ type: "text", value: "hidden" }) }, expect.stringContaining("The tool ran")],
  ])("is known to the model after an aborted %s", async (mode, more, result) => {
    const controller = new AbortController();
    const { agent, model } = open(() => controller.abort(), more);
    const aborted = agent[mode]({ prompt, threadId, abortSignal: controller.signal });
    await expect(aborted.then(({ text }: Wire) => text)).rejects.toThrow();
    await agent.generate({ prompt: "Well?", threadId });
    expect(lastPrompt(model)).toEqual(promptWith(result));
  });

  describe.each([
    [
      "a running tool",
      ({ abortSignal }: Wire) => new Promise((resolve) => abortSignal.addEventListener("abort", resolve)),
    ],
    ["a wait", (options: Wire) => toolContext(options).waitForSignal("never")],
  ])("by a chat, during %s,", (during, wait) => {
    const stop = async () => {
      const block = vi.fn(wait);
      const { agent, model } = open(block);
      const handler = chatHandler(agent, { authorize: () => true, maxWaitMs: 0 });
      const chat = await TestChat.load(handler);
      const sent = chat.sendMessage({ text: prompt });
      await (during === "a wait" ? sent : until(() => block.mock.calls.length > 0, { what: "the second call" }));
      await handler(new Request(`${api}/c1/stop`, { method: "POST" }));
      await sent;
      block.mockResolvedValue("paid");
      return { chat, model, handler };
    };

    test("is known in the next turn", async () => {
      const { chat, model, handler } = await stop();
      await chat.sendMessage({ text: "Well?" });
      expect(lastPrompt(model)).toEqual(promptWith("paid"));
      const stopped = "One moment. | tool-refund: paid | tool-refund: output-error";
      expect((await TestChat.load(handler)).transcript).toEqual([prompt, stopped, "Well?", "It is done."]);
      expect(chat.transcript.at(-1)).toBe("It is done.");
    });

    test("is discarded with an edited message", async () => {
      const { chat, model } = await stop();
      await chat.sendMessage({ text: "Refund us", messageId: chat.messages[0]!.id });
      expect(model.requests[1].prompt).toHaveLength(1);
    });
  });
});

describe("chatHandler", () => {
  test("runs an approved tool before it delivers a steering message", async () => {
    const refund = vi.fn(() => "paid");
    const gate = Promise.withResolvers<undefined>();
    const prepareCall = vi.fn().mockReturnValueOnce(undefined).mockReturnValueOnce(gate.promise);
    const { agent, model } = createShop(refund, { toolApproval: { refund: "user-approval" }, prepareCall });
    const handler = chatHandler(agent, { authorize: () => true, whenBusy: "steer" });
    const chat = await TestChat.load(handler);
    await chat.sendMessage({ text: prompt });
    await chat.decide(true);
    await until(() => prepareCall.mock.calls.length === 2, { what: "the approved call" });
    const sent = (await TestChat.load(handler)).sendMessage({ text: "Hurry" });
    await expect.poll(async () => (await TestChat.load(handler)).transcript).toContain("Hurry");
    gate.resolve(undefined);
    await sent;
    expect(JSON.stringify(model.requests[1].prompt)).toMatch(/paid.*Hurry/);
    expect(refund).toHaveBeenCalledOnce();
  });

  test.each([
    [true, "paid"],
    [false, "output-denied"],
  ])("keeps an approval across a reload, answered with %s", async (approved, outcome) => {
    const handler = chatHandler(createShop(() => "paid", { toolApproval: { refund: "user-approval" } }).agent, {
      authorize: () => true,
    });
    const first = await TestChat.load(handler);
    await first.sendMessage({ text: prompt });
    expect(first.transcript).toEqual([prompt, "One moment. | tool-refund: approval-requested"]);
    const chat = await TestChat.load(handler);
    expect(chat.transcript).toEqual(first.transcript);
    await chat.decide(approved);
    await until(() => chat.status === "ready" && chat.transcript[1]!.endsWith("done."), { what: "the expected state" });
    expect(chat.transcript).toEqual([prompt, `One moment. | tool-refund: ${outcome} | It is done.`]);
    expect((await TestChat.load(handler)).transcript).toEqual(chat.transcript);
  });

  test("resumes an answer in another page, and Stop keeps its finished steps and text", async () => {
    const opening = [
      { type: "text-start", id: "0" },
      { type: "text-delta", id: "0", delta: "It is" },
    ];
    const model = mockModel([script[0]!, [...opening, () => new Promise(() => undefined)], [say("Hello again.")]]);
    const callOptionsSchema = z.object({ tier: z.string() });
    const prepareCall = ({ options, ...rest }: Wire) => ({ ...rest, instructions: options.tier });
    const { agent } = createShop(() => "paid", { model, callOptionsSchema, prepareCall });
    const handler = chatHandler(agent, { authorize: () => ({ context: { options: { tier: "gold" } } }) });
    const sent = (await TestChat.load(handler)).sendMessage({ text: prompt });
    await until(() => model.requests.length === 2, { what: "the expected state" });
    const chat = await TestChat.load(handler);
    const resumed = chat.resumeStream();
    const stopped = [prompt, "One moment. | tool-refund: paid | It is"];
    await until(() => chat.transcript[1] === stopped[1], { what: "the expected state" });
    await handler(new Request(`${api}/c1/stop`, { method: "POST" }));
    await Promise.all([sent, resumed]);
    await chat.sendMessage({ text: "Hello" });
    expect((await TestChat.load(handler)).transcript).toEqual([...stopped, "Hello", "Hello again."]);
    expect(model.requests[2].prompt[0]).toEqual({ role: "system", content: "gold" });
  });

  test("asks the page for the result of a tool without execute", async () => {
    const { agent, model } = createShop(String, { tools: { refund: tool({ inputSchema, outputSchema: z.string() }) } });
    const chat = await TestChat.load(chatHandler(agent, { authorize: () => true }), { reconnects: true });
    await chat.sendMessage({ text: prompt });
    await chat.addToolOutput({ tool: "refund", toolCallId: "a", output: "by card" });
    await until(() => chat.status === "ready" && chat.transcript[1]!.endsWith("done."), { what: "the expected state" });
    expect(model.requests[1].prompt.at(-1).content[0].output).toEqual({ type: "text", value: "by card" });
  });
});

test.each([generateText, streamText])(
  "durableCall makes %o survive a sleep and a kill at every write",
  async (generate: Wire) => {
    const execute = (_: object, options: Wire) =>
      toolContext(options)
        .sleep(1)
        .then(() => "paid");
    let model = mockModel(script);
    const graph = entrypoint("direct", (text: string, context) =>
      durableCall(context, { id: "answer" }, async (wrap) => {
        const settings = {
          model,
          prompt: text,
          tools: { refund: tool({ inputSchema, execute }) },
          stopWhen: isStepCount(5),
        };
        return await (await generate(wrap(settings))).text;
      }),
    );
    const reset = () => {
      expect(model.requests.length).toBeLessThanOrEqual(3);
      model = mockModel(script);
    };
    const { cuts, values } = await checkCrashes({ graph, input: prompt, reset });
    expect(cuts).toBeGreaterThan(6);
    expect(JSON.stringify(values)).toContain("It is done.");
  },
);

describe.each([generateText, streamText] as Wire[])("a failed direct call of %o", (generate) => {
  const failingOnce = () => {
    const model = mockModel(() => {
      if (model.requests.length === 1) throw new Error("The model is down");
      return [say("Back again.")];
    });
    const ask = async (wrap: Wire) => await (await generate(wrap({ model, prompt, onError: () => undefined }))).text;
    return { model, ask };
  };

  test.each(["around", "inside"])("fails again in a replay if it was caught %s durableCall", async (where) => {
    const { model, ask } = failingOnce();
    const graph = entrypoint({ name: "direct", checkpointer: new MemorySaver() }, async (_: number, context) => {
      const text = await (where === "around"
        ? durableCall(context, { id: "a" }, ask).catch(() => "fallback")
        : durableCall(context, { id: "a" }, (wrap) => ask(wrap).catch(() => "fallback")));
      context.interrupt("Send it?");
      return text;
    });
    await graph.invoke(1, { threadId });
    expect(await graph.invoke(new Command({ resume: true }), { threadId })).toBe("fallback");
    expect(model.requests).toHaveLength(1);
  });

  test("fails again in a replay if the callback caught it and then paused", async () => {
    const { model, ask } = failingOnce();
    const graph = entrypoint({ name: "direct", checkpointer: new MemorySaver() }, (_: number, context) =>
      durableCall(context, { id: "a" }, (wrap) =>
        ask(wrap).catch(() => [context.interrupt("Subject?"), context.interrupt("Text?")]),
      ),
    );
    await graph.invoke(1, { threadId });
    await graph.invoke(new Command({ resume: "Hello" }), { threadId });
    expect(await graph.invoke(new Command({ resume: "Sorry" }), { threadId })).toEqual(["Hello", "Sorry"]);
    expect(model.requests).toHaveLength(1);
  });

  test("is made again if the callback paused and then failed the run", async () => {
    const { ask } = failingOnce();
    const graph = entrypoint({ name: "direct", checkpointer: new MemorySaver() }, (_: number, context) =>
      durableCall(context, { id: "a" }, (wrap) =>
        ask(wrap).catch((error) => context.interrupt("Give up?") && Promise.reject(error)),
      ),
    );
    await graph.invoke(1, { threadId });
    await expect(graph.invoke(new Command({ resume: true }), { threadId })).rejects.toThrow(errorWith("NodeFailed"));
    expect(await graph.invoke(null, { threadId })).toBe("Back again.");
  });

  test("is made again if it failed the run", async () => {
    const { ask } = failingOnce();
    const graph = entrypoint({ name: "direct", checkpointer: new MemorySaver() }, (_: number, context) =>
      durableCall(context, { id: "a" }, ask),
    );
    await expect(graph.invoke(1, { threadId })).rejects.toThrow(errorWith("NodeFailed"));
    expect(await graph.invoke(null, { threadId })).toBe("Back again.");
  });
});

test("after a replay, onChunk gets each token once", async () => {
  const deltas: string[] = [];
  const onChunk = ({ chunk }: Wire) => void (chunk.type === "text-delta" && deltas.push(chunk.text));
  const tools = { refund: tool({ inputSchema, execute: (_, options) => toolContext(options).sleep(1) }) };
  const settings = { model: mockModel(script), prompt, tools, onChunk, stopWhen: isStepCount(5) };
  const graph = entrypoint({ name: "direct", checkpointer: new MemorySaver() }, (_: number, context) =>
    durableCall(context, { id: "answer" }, (wrap) => streamText(wrap(settings)).text),
  );
  await graph.invoke(1, { threadId });
  expect(deltas.join("")).toBe("One moment.It is done.");
});

test("files reach the model as they do without durable, also from the thread's history", async () => {
  const file = { type: "file", mediaType: "image/png", data: Buffer.from("iVBORw0KGgoAAAANSUhEUg==", "base64") };
  const first = { role: "user", content: [file, { ...file, data: new Uint8Array([1, 2]) }] } as Wire;
  const { agent, plain, model } = createShop(() => Buffer.from("paid"));
  const { responseMessages } = await plain.generate({ messages: [first] } as Wire);
  await plain.generate({ messages: [first, ...responseMessages, { role: "user", content: prompt }] } as Wire);
  const expected = model.requests.splice(0);
  await agent.generate({ messages: [first], threadId });
  await agent.generate({ prompt, threadId });
  const withBytesAsLists = (value: unknown): unknown => {
    if (value instanceof Uint8Array) return [...value];
    return typeof value === "object" && value
      ? Object.entries(value)
          .filter(([, item]) => item !== undefined)
          .sort()
          .map(([key, item]) => [key, withBytesAsLists(item)])
      : value;
  };
  expect(withBytesAsLists(model.requests)).toEqual(withBytesAsLists(expected));
});
