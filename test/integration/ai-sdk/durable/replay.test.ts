/** A replay must give tools the input that they first got, and callbacks each event once. */
import { streamText, tool } from "ai";
import { describe, expect, test, vi } from "vitest";
import { z } from "zod";
import { Command, entrypoint, MemorySaver } from "../../../../src/mod.ts";
import { callAgent } from "../../../../src/sdk/ai-sdk/durable/caller/call-agent.ts";
import { durableCall, toolContext } from "../../../../src/sdk/ai-sdk/mod.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { call, mockModel, say } from "./mock-model.ts";
import { createShop, deploy, failedWith, prompt, threadId } from "./shop.ts";

vi.stubEnv("AGENTMATIC_LOG", "error");

/** The wait makes the call replay. */
async function sleepAndEcho(input: unknown, options: Wire): Promise<unknown> {
  await toolContext(options).sleep(5);
  return input;
}

describe.each(["generate", "stream"])("tool input in %s", (mode) => {
  const run = async (inputSchema: Wire, settings: Wire = {}) => {
    const { agent } = createShop(String, {
      tools: { refund: tool({ inputSchema, execute: sleepAndEcho }) },
      ...settings,
    });
    const steps = await (await agent[mode]({ prompt })).steps;
    return steps.flatMap(({ toolResults }: Wire) => toolResults);
  };

  test("keeps a generated default", async () => {
    let count = 0;
    const model = mockModel([[call("a", "refund"), call("b", "refund")], [call("c", "refund")], [say("Done.")]]);
    const results = await run(
      z.object({}).transform(() => ({ n: ++count })),
      { model },
    );
    const rows = results.map(({ toolCallId, input, output }: Wire) => `${toolCallId} ${input.n} ${output.n}`);
    expect(rows.sort()).toEqual(["a 1 1", "b 2 2", "c 3 3"]);
  });

  test("stays valid once its tool has started", async () => {
    let count = 0;
    expect(await run(z.object({}).refine(() => count++ === 0))).toHaveLength(1);
  });

  test("keeps its class, or fails the call if the instance differs", async () => {
    class Amount {
      cents = 0;
      toJSON() {
        return { cents: this.cents };
      }
    }
    let count = 0;
    const [{ output }] = await run(z.object({}).transform(() => new Amount()));
    expect(output).toBeInstanceOf(Amount);
    const changing = z.object({}).transform(() => Object.assign(new Amount(), { cents: ++count }));
    await expect(run(changing)).rejects.toEqual(failedWith("FailedPrecondition"));
  });

  test("is refused before the tool runs if a replay could not compare it", async () => {
    class Key {
      readonly #value = Math.random();
      read() {
        return this.#value;
      }
    }
    for (const create of [() => new Key(), () => new Set([new Key()]), () => Math.random]) {
      const execute = vi.fn();
      const inputSchema = z.object({}).transform(() => ({ key: create() }));
      await expect(run(inputSchema, { tools: { refund: { inputSchema, execute } } })).rejects.toEqual(
        failedWith("Unsupported"),
      );
      expect(execute).not.toHaveBeenCalled();
    }
    const comparable = { url: new URL("https://example.org"), tags: new Map([["a", new Uint8Array(1)]]) };
    expect(await run(z.object({}).transform(() => comparable))).toMatchObject([{ output: comparable }]);
  });

  test("may hold a regular expression, which a replay compares", async () => {
    const [{ output }] = await run(z.object({}).transform(() => ({ pattern: /a+/i })));
    expect(output).toEqual({ pattern: /a+/i });
    let count = 0;
    const changing = z.object({}).transform(() => ({ pattern: new RegExp(`a${++count}`) }));
    await expect(run(changing)).rejects.toEqual(failedWith("FailedPrecondition"));
  });

  test("of a provider-executed tool keeps a generated default", async () => {
    let count = 0;
    const inputSchema = z.object({}).transform(() => ({ n: ++count }));
    const search = { type: "provider", id: "mock.search", args: {}, isProviderExecuted: true, inputSchema };
    const result = { type: "tool-result", toolCallId: "s", toolName: "search", result: "found" };
    const first = [call("s", "search", {}, { providerExecuted: true }), result, call("a", "refund")];
    const model = mockModel([first, [say("Done.")]]);
    await run(inputSchema, { model, tools: { search, refund: { inputSchema: z.object({}), execute: sleepAndEcho } } });
    expect(model.requests[1].prompt[1].content[0].input).toEqual({ n: 1 });
  });

  test.each([
    ["the same schema", z.object({ n: z.number().default(1) }), [{ n: 1 }]],
    ["another default", z.object({ n: z.number().default(2) }), []],
    ["a new transform", z.object({ n: z.number().default(1) }).transform(({ n }) => ({ n: n * 100 })), []],
  ])("is the approved one or is refused after a deploy with %s", async (_what, deployed, expected) => {
    const [checkpointer, execute] = [new MemorySaver(), vi.fn()];
    const open = (inputSchema: Wire) =>
      createShop(String, { tools: { refund: { inputSchema, execute, needsApproval: true } } }, { checkpointer });
    const { content } = await open(z.object({ n: z.number().default(1) })).agent.generate({ prompt, threadId });
    const answer = { type: "tool-approval-response", approvalId: content.at(-1).approvalId, approved: true };
    const { agent, model } = open(deployed);
    await (await agent[mode]({ messages: [{ role: "tool", content: [answer] }], threadId })).text;
    expect(execute.mock.calls.map(([input]) => input)).toEqual(expected);
    expect(JSON.stringify(model.requests).includes("does not match")).toBe(expected.length === 0);
  });
});

describe.each(["generate", "stream"] as const)("the callbacks of a remote %s", (mode) => {
  const names = ["onStart", "onStepStart", "onToolExecutionStart", "onToolExecutionEnd", "onStepEnd", "onEnd"];
  /** Drops the first event of one callback, as a worker does that dies before it has sent the event. */
  const connect = async (lost?: string, settings: Wire = {}) => {
    const { graph } = (await deploy(createShop(sleepAndEcho, settings).plain)).agent;
    let losses = 0;
    async function* stream(input: Wire, config: Wire) {
      for await (const chunk of graph.stream(input, config))
        if (!lost || chunk[1]?.event?.name !== lost || losses++ > 0) yield chunk;
    }
    const target: Wire = { graph: { name: "shop", stream }, location: "remote" };
    return async (options: object = {}) => {
      const seen: string[] = [];
      const callbacks = Object.fromEntries(names.map((name) => [name, () => seen.push(name)]));
      await ((await callAgent(target, mode, { prompt, ...callbacks, ...options })) as Wire).text;
      return seen;
    };
  };

  test("get a lost event from the next execution, and no event twice", async () => {
    const ask = await connect("onToolExecutionStart");
    expect(await ask()).toEqual([...names.slice(0, -1), "onStepStart", "onStepEnd", "onEnd"]);
  });

  test("fail the call if the run ends without their event", async () => {
    const ask = await connect("onEnd");
    await expect(ask({ runId: "r" })).rejects.toEqual(
      errorWith("FailedPrecondition", { reason: "callbacks-missed", threadId: "r" }),
    );
  });

  test("fail a call that joins its run too late for their events", async () => {
    const { graph } = (await deploy(createShop(String).plain)).agent;
    // Once the worker has forgotten a run, only its stored state is left.
    const stream = (input: Wire, config: Wire) => graph.stream(input, { ...config, streamMode: ["updates"] });
    const target: Wire = { graph: { name: "shop", stream }, location: "remote" };
    await expect(callAgent(target, mode, { prompt, runId: "r", onEnd: String })).rejects.toEqual(
      errorWith("FailedPrecondition", { reason: "callbacks-missed" }),
    );
  });

  if (mode === "stream")
    test("are checked if a failed call still has a result", async () => {
      const model = mockModel([[call("a", "refund")], [{ type: "error", error: new Error("Down") }]]);
      const { doStream } = model;
      const omitFinish = () =>
        new TransformStream<Wire, Wire>({
          transform: (part, out) => (part.finishReason?.unified === "stop" ? undefined : out.enqueue(part)),
        });
      model.doStream = async (options) => ({ stream: (await doStream(options)).stream.pipeThrough(omitFinish()) });
      expect(await (await connect(undefined, { model }))()).toContain("onEnd");
      const ask = await connect("onEnd", { model });
      await expect(ask()).rejects.toEqual(errorWith("FailedPrecondition", { reason: "callbacks-missed" }));
    });

  test("are refused if the SDK does not declare them for a call", async () => {
    const ask = await connect();
    for (const field of ["onChunk", "onWarning", "onError", "onAbort"])
      await expect(ask({ [field]: String })).rejects.toEqual(errorWith("Unsupported", { field }));
  });
});

describe.each([
  ["a failed request", () => ({ model: mockModel(() => Promise.reject(new Error("Down"))) })],
  ["an error part", () => ({ model: mockModel([[say("Hi"), { type: "error", error: new Error("Down") }]]) })],
  ["a failed prepareStep", () => ({ model: mockModel([]), prepareStep: () => Promise.reject(new Error("Down")) })],
])("onError of durableCall after %s", (what, createSettings) => {
  const start = (onFailure: (error: unknown) => unknown) => {
    const onError = vi.fn();
    const graph = entrypoint({ name: "direct", checkpointer: new MemorySaver() }, async (_: number, context) => {
      await durableCall(context, { id: "a" }, (wrap) =>
        streamText(wrap({ ...createSettings(), prompt, onError, onStepError: () => undefined })).text.then(
          undefined,
          onFailure,
        ),
      );
      return context.interrupt("Send it?");
    });
    return { graph, onError };
  };

  test("does not fire again in a replay", async () => {
    const { graph, onError } = start(String);
    await graph.invoke(1, { threadId });
    await graph.invoke(new Command({ resume: true }), { threadId });
    expect(onError).toHaveBeenCalledOnce();
  });

  if (what !== "an error part")
    test("fires again if the continued run fails anew", async () => {
      const { graph, onError } = start((error) => Promise.reject(error));
      for (const input of [1, null])
        await expect(graph.invoke(input, { threadId })).rejects.toEqual(errorWith("NodeFailed"));
      expect(onError).toHaveBeenCalledTimes(2);
    });
});

test("the turn after a stopped step sees the tool and the input that ran, after a repair and a refiner", async () => {
  const stop = new AbortController();
  const { agent, model } = createShop(() => "paid", {
    model: mockModel([[call("a", "REFUND")], [say("Done.")]]),
    repairToolCall: ({ toolCall }: Wire) => ({ ...toolCall, toolName: "refund" }),
    experimental_refineToolInput: { refund: () => ({ n: 7 }) },
    onToolExecutionEnd: () => new Promise(() => stop.abort()),
  });
  await expect(agent.generate({ prompt, threadId, abortSignal: stop.signal })).rejects.toThrow();
  await agent.generate({ prompt: "Did it work?", threadId });
  expect(model.requests[1].prompt.slice(1, 3)).toMatchObject([
    { content: [{ toolName: "refund", input: { n: 7 } }] },
    { content: [{ toolName: "refund", output: { value: "paid" } }] },
  ]);
});
