/** The rules of `durableTurn`. test/e2e/runtime/apps/turn.test.ts kills real processes. */
import * as ai from "ai";
import { describe, expect, expectTypeOf, it, onTestFinished, vi } from "vitest";
import { z } from "zod";
import { dataApiOf } from "../../../../adapters/cluster/mod.ts";
import { AgentmaticError, MemorySaver, type NodeContext } from "../../../../src/mod.ts";
import { sleep, systemPorts } from "../../../../src/ports.ts";
import { durable, toolContext } from "../../../../src/sdk/ai-sdk/mod.ts";
import {
  connectTurn,
  createUIMessageStream,
  durableTurn,
  generateText,
  streamText,
  ToolLoopAgent,
  toUIMessageStream,
} from "../../../../src/sdk/ai-sdk/turn/mod.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { erase } from "../../../../src/storage/savers.ts";
import { errorWith, invalidField, mentioning } from "../../../support/error-matchers.ts";
import { until as waitUntil } from "../../../support/wait.ts";
import { expectWarnings } from "../../../support/warnings.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { call, mockModel, say } from "../durable/mock-model.ts";
import { serve } from "../durable/serve-agent.ts";
import { ann, armedFault, chunksOf, Page, routesOf, startApp, startCluster, summarize } from "./deploy-turn.ts";

vi.stubGlobal("AI_SDK_LOG_WARNINGS", false);
expectWarnings("is stored without its class");

const stopWhen = ai.isStepCount(5);
const prompt = "Hello";
const until = (condition: () => unknown) => waitUntil(condition, { what: String(condition) });
const toolOf = (execute: (options: Wire) => unknown, more = {}) => ({
  inputSchema: z.object({}),
  execute: async (_input: unknown, options: Wire) => await execute(options),
  ...more,
});
const question = (text: string): ai.UIMessage => ({ id: text, role: "user", parts: [{ type: "text", text }] });
const textOf = (chunks: Wire[]) => chunks.map(({ delta = "" }) => delta).join("");

/** The usual route. */
function route(start: (writer: Wire) => Wire, options: Wire = {}): Response {
  const execute = async ({ writer }: Wire) =>
    writer.merge(ai.toUIMessageStream({ stream: (await start(writer)).stream }));
  return ai.createUIMessageStreamResponse({ stream: createUIMessageStream({ ...options, execute }) });
}

/** A model that calls `charge`, says "Half " and then waits for `open()` before it says the rest. */
function createShop() {
  const gate = Promise.withResolvers<void>();
  const log: string[] = [];
  const talk = async function* () {
    yield* [
      { type: "text-start", id: "t" },
      { type: "text-delta", id: "t", delta: "Half " },
    ];
    log.push("talking");
    await gate.promise;
    yield* [
      { type: "text-delta", id: "t", delta: "done." },
      { type: "text-end", id: "t" },
    ];
  };
  const model = mockModel([[call("c1", "charge")], [talk]]);
  const tools = { charge: toolOf(() => log.push("charged") && "paid") };
  const onEnd = ({ responseMessage, isAborted }: Wire) =>
    void log.push(`saved ${summarize(responseMessage)}${isAborted ? " (aborted)" : ""}`);
  onTestFinished(() => gate.resolve());
  return {
    log,
    open: gate.resolve,
    isTalking: () => until(() => log.includes("talking")),
    body: () => route(() => streamText({ model, tools, prompt, stopWhen }), { onEnd }),
  };
}

function spyOnWarnings() {
  const warn = vi.spyOn(process, "emitWarning").mockImplementation(() => undefined);
  onTestFinished(() => warn.mockRestore());
  return warn;
}

describe("model calls", () => {
  const ask = (text: string, more = {}) => generateText({ model: mockModel([[say(text)]]), prompt, ...more });

  it("are the plain functions outside a turn, with the SDK's types", async () => {
    const model = mockModel([[say("Hi")]]);
    const tools = { add: ai.tool({ inputSchema: z.object({ n: z.number() }), execute: ({ n }) => n + 1 }) };
    const result = await generateText({ id: "title", model, tools, prompt });
    expectTypeOf(result.staticToolResults[0]?.output).toEqualTypeOf<number | undefined>();
    expect(result.text).toBe("Hi");
    expect(await streamText({ id: "answer", model, prompt, onEnd: ({ text }) => void text.length }).text).toBe("Hi");
    expect((await new ToolLoopAgent({ model }).generate({ prompt })).text).toBe("Hi");
  });

  it("need no id in sequence or when they start together, and the body may return data", async () => {
    const { answer } = await startApp(async () => {
      const results = [await ask("a"), ...(await Promise.all([ask("b"), ask("c")]))];
      const agent = new ToolLoopAgent({ model: mockModel([[say("d")]]) });
      return [...results, await agent.generate({ prompt })].map(({ text }) => text);
    });
    expect(await answer({})).toEqual(["a", "b", "c", "d"]);
  });

  it.each([
    ["replay-needs-id", {}],
    ["replay-duplicate-id", { id: "same" }],
  ])("fail the run with %s, although the body catches it", async (reason, more) => {
    const { answer } = await startApp(async () => {
      const first = ask("a", more).catch(() => undefined);
      await Promise.resolve();
      return void (await Promise.all([first, ask("b", more).catch(() => undefined)]));
    });
    await expect(answer({})).rejects.toEqual(errorWith("FailedPrecondition", { reason }));
  });

  it("warn once about a step that was not recorded", async () => {
    const warn = spyOnWarnings();
    const { answer } = await startApp(() => route(() => ai.streamText({ model: mockModel([[say("Hi")]]), prompt })));
    for (const _ of [1, 2]) expect(textOf(await chunksOf(answer({})))).toBe("Hi");
    expect(warn.mock.calls).toEqual([[mentioning("agentmatic/ai-sdk/turn"), "AgentmaticWarning"]]);
  });

  it.each([
    ["the SDK's helper, once", ai.toUIMessageStream, 1],
    ["our helper, never", toUIMessageStream, 0],
  ])("warn about a message ID from %s", async (_helper, convert, count) => {
    const warn = spyOnWarnings();
    const { answer } = await startApp(() => {
      const { stream } = streamText({ model: mockModel([[say("Hi")]]), prompt });
      return ai.createUIMessageStreamResponse({
        stream: convert({ stream, generateMessageId: () => crypto.randomUUID() }),
      });
    });
    for (const _ of [1, 2]) expect(textOf(await chunksOf(answer({})))).toBe("Hi");
    expect(warn.mock.calls).toEqual(Array(count).fill([mentioning("toUIMessageStream"), "AgentmaticWarning"]));
  });

  it("do not warn about a step that the body starts itself, or that a tool merges", async () => {
    const warn = spyOnWarnings();
    const start = (writer: Wire) => {
      writer.write({ type: "start-step" });
      const delegate = () => writer.merge(streamText({ model: mockModel([[say("a")]]), prompt }).toUIMessageStream());
      const model = mockModel([[call("c1", "delegate")], [say("b")]]);
      return streamText({ model, prompt, stopWhen, tools: { delegate: toolOf(delegate) } });
    };
    const { answer } = await startApp(() => route(start));
    expect([...textOf(await chunksOf(answer({})))].sort()).toEqual(["a", "b"]);
    expect(warn).not.toHaveBeenCalled();
  });

  it("keep the run open for a title that outlasts the response", async () => {
    const [gate, titles] = [Promise.withResolvers<void>(), [] as string[]];
    const model = mockModel(() => gate.promise.then(() => [say("Title")]));
    const { answer, app } = await startApp(() => {
      void generateText({ model, prompt }).then(({ text }) => titles.push(text));
      return route(() => streamText({ model: mockModel([[say("Hi")]]), prompt }));
    });
    expect(textOf(await chunksOf(answer({}, { runId: "turn" })))).toBe("Hi");
    gate.resolve();
    expect((await app.runs.wait("turn")).run.status).toBe("succeeded");
    expect(titles).toEqual(["Title"]);
  });
});

describe("a replay", () => {
  it("uses the first execution's messages and message ID, and replays what onChunk wrote", async () => {
    const fault = armedFault();
    const [history, saved, ids] = [[question("Q1")], [] as Wire[], [] as string[]];
    const model = mockModel((turn, request) => {
      if (turn === 0) return [call("c1", "look")];
      if (history.length === 1) fault.arm();
      history.push(question("Q2"));
      return [say(`${request.prompt.filter(({ role }) => role === "user").length} question`)];
    });
    const generateId = () => ids[ids.push(crypto.randomUUID()) - 1]!;
    const { answer } = await startCluster(async () => {
      const originalMessages = [...history];
      const messages = await ai.convertToModelMessages(originalMessages);
      const start = (writer: Wire) =>
        streamText({
          model,
          messages,
          stopWhen,
          tools: { look: toolOf(() => "seen") },
          onChunk: ({ chunk }) =>
            void (chunk.type === "tool-input-start" && writer.write({ type: "data-x", data: "x" })),
        });
      return route(start, { originalMessages, generateId, onEnd: ({ messages }: Wire) => void saved.push(messages) });
    }, fault);
    await chunksOf(answer({}, ann));
    await until(() => saved.length > 0);
    expect(ids).toHaveLength(2);
    expect(saved).toEqual([[question("Q1"), expect.objectContaining({ id: ids[0] })]]);
    expect(summarize(saved[0][1]).split(" | ").sort()).toEqual(["1 question", "seen", "x"]);
  });

  it.each<[string, (write: () => void, ctx: NodeContext) => Promise<unknown>, boolean, string]>([
    ["in a task", (write, ctx) => ctx.task("find", write), false, "failed"],
    ["in a task, with the error caught", (write, ctx) => ctx.task("find", write).catch(() => {}), false, "failed"],
    [
      "by a task's timer",
      (write, ctx) => ctx.task("find", () => new Promise((end) => setTimeout(() => end(write())))),
      false,
      "failed",
    ],
    ["in a task, as transient", (write, ctx) => ctx.task("find", write), true, "succeeded"],
    ["after a task", (write, ctx) => ctx.task("find", () => 1).then(write), false, "succeeded"],
  ])("cannot lose a part that is written %s", async (_when, find, transient, status) => {
    const { answer, app } = await startApp((_input, ctx) =>
      route(async (writer) => {
        await find(() => writer.write({ type: "data-source", data: "manual", transient }), ctx);
        return streamText({ model: mockModel([[say("Found")]]), prompt });
      }),
    );
    const chunks = await chunksOf(answer({}, { runId: "turn" })).catch(() => []);
    const { run } = await app.runs.wait("turn");
    expect(run.status).toBe(status);
    expect(chunks.some(({ type }) => type === "data-source")).toBe(status === "succeeded");
    if (status === "failed") expect(run.error).toMatchObject({ details: { reason: "replay-task-wrote-part" } });
  });

  it("cannot lose a stream that a task merges", async () => {
    const { answer, app } = await startApp((_input, ctx) =>
      route(async (writer) => {
        await ctx.task("find", () =>
          writer.merge(ai.simulateReadableStream({ chunks: [{ type: "data-x", data: 1 }] })),
        );
        return streamText({ model: mockModel([[say("Found")]]), prompt });
      }),
    );
    await chunksOf(answer({}, { runId: "turn" })).catch(() => []);
    expect((await app.runs.wait("turn")).run.error).toMatchObject({ details: { reason: "replay-task-wrote-part" } });
  });

  it.each(["after", "before"])("fails if it returns early, with the crash %s the first response", async (when) => {
    const fault = armedFault();
    let credits = 1;
    const model = mockModel([[call("c1", "charge")], [say("Done")]]);
    const tools = { charge: toolOf(() => void (credits-- && fault.arm())) };
    const { answer, saver } = await startCluster(async () => {
      if (credits < 1) return new Response("No credits", { status: 402 });
      if (when === "after") return route(() => streamText({ model, tools, prompt, stopWhen }));
      return Response.json((await generateText({ model, tools, prompt, stopWhen })).text);
    }, fault);
    await chunksOf(answer({}, { runId: "turn" })).catch(() => undefined);
    await until(async () => (await saver.getRun("turn"))?.state.status === "failed");
    expect((await saver.getRun("turn"))!.state.outcome!.error).toMatchObject({ message: mentioning(402) });
  });
});

describe("the caller", () => {
  it("gets the body's status, headers and bytes", async () => {
    const headers = [
      ["set-cookie", "a=1"],
      ["set-cookie", "b=2"],
    ] as [string, string][];
    const { answer } = await startApp(({ status, bytes }) => new Response(bytes, { status, headers }));
    const response = await answer({ status: 402, bytes: new Uint8Array([0, 255]) });
    expect([response.status, response.headers.getSetCookie()]).toEqual([402, ["a=1", "b=2"]]);
    expect(new Uint8Array(await response.arrayBuffer())).toEqual(new Uint8Array([0, 255]));
    expect((await answer({ status: 204 })).status).toBe(204);
  });

  it("gets a text stream", async () => {
    const model = mockModel([[say("Grüße an alle")]]);
    const { answer } = await startApp(() => streamText({ model, prompt }).toTextStreamResponse());
    expect(await (await answer({})).text()).toBe("Grüße an alle");
  });

  it("gets the error of a body that throws", async () => {
    const { answer } = await startApp(() => Promise.reject(new Error("No such chat")));
    await expect(answer({})).rejects.toEqual(errorWith("NodeFailed", {}, "No such chat"));
  });

  it("is refused input that is not data, a signal, and unknown options", async () => {
    const { answer } = await startApp(() => null);
    const input = { session: { refresh() {} } };
    await expect(answer(input)).rejects.toEqual(invalidField("input.session.refresh", "pass IDs"));
    await expect(answer(null)).rejects.toEqual(invalidField("input"));
    await expect(answer({}, { signal: AbortSignal.abort() } as Wire)).rejects.toEqual(invalidField("signal", "stop"));
    await expect(answer.stop("chat", { userId: "ann" } as Wire)).rejects.toEqual(invalidField("userId"));
    expect(() => durableTurn({ name: "chat", retries: 1 } as Wire, () => null)).toThrow(invalidField("retries"));
  });
});

describe("a failure", () => {
  it("waits in memory for a retry that would pause a workflow", async () => {
    const retryPolicy = { maxAttempts: 2, initialInterval: 1_000, jitter: false, pause: true };
    const load = vi.fn().mockRejectedValueOnce(new Error("busy")).mockResolvedValue("loaded");
    const { answer } = await startApp((_input, ctx) => ctx.task({ name: "load", retryPolicy }, load));
    expect(await answer({}, ann)).toBe("loaded");
  });

  it("of the provider shows the route's own error, fails the run, and is tried again by a retry", async () => {
    const log: string[] = [];
    let isDown = true;
    const model = mockModel((turn) => {
      if (turn > 0 && isDown) throw new Error("Overloaded");
      return turn === 0 ? [call("c1", "charge")] : [say("Done")];
    });
    const { answer, app } = await startApp(() => {
      const tools = { charge: toolOf(() => log.push("charged") && "paid") };
      const { stream } = streamText({ model, tools, prompt, stopWhen, onError() {} });
      const onEnd = ({ responseMessage }: Wire) => void log.push(summarize(responseMessage));
      return ai.createUIMessageStreamResponse({ stream: toUIMessageStream({ stream, onEnd, onError: () => "Sorry" }) });
    });
    const chunks = await chunksOf(answer({}, { runId: "turn" }));
    expect(chunks.filter(({ type }) => type === "error")).toEqual([{ type: "error", errorText: "Sorry" }]);
    expect((await app.runs.get("turn")).error).toMatchObject({ message: mentioning("Overloaded") });
    isDown = false;
    const { runId } = await app.runs.retry("turn");
    expect((await app.runs.wait(runId)).run.status).toBe("succeeded");
    expect(log).toEqual(["charged", "paid", "paid | Done"]);
  });

  const overspend = () => Promise.reject(new AgentmaticError("BudgetExceeded", "A nested agent has spent the budget."));
  it.each<[string, (model: Wire) => Promise<unknown>, () => unknown, string[]]>([
    ["a step", async () => {}, () => "ok", ["call failed", "page failed", "saved ok"]],
    ["a tool", async () => {}, overspend, ["page failed", "call failed", "page failed", "saved output-error"]],
    [
      "a call before the stream",
      (model) => generateText({ model, prompt }).then(() => generateText({ model, prompt })),
      () => "ok",
      ["page failed", "saved "],
    ],
  ])("of the budget in %s calls onError and onEnd, and fails the run", async (where, before, execute, expected) => {
    const log: string[] = [];
    const model = mockModel([[call("c1", "act")], [say("Done")]]);
    const onError = () => {
      log.push("page failed");
      return "Sorry";
    };
    const start = async ({ writer }: Wire) => {
      await before(model);
      const tools = { act: toolOf(execute) };
      const { stream } = streamText({ model, prompt, stopWhen, tools, onError: () => void log.push("call failed") });
      writer.merge(ai.toUIMessageStream({ stream, onError }));
    };
    const onEnd = ({ responseMessage }: Wire) => void log.push(`saved ${summarize(responseMessage)}`);
    const body = () =>
      ai.createUIMessageStreamResponse({ stream: createUIMessageStream({ execute: start, onError, onEnd }) });
    const { answer, app } = await startApp(body, where === "a tool" ? {} : { budget: { tokens: 5 } });
    expect(await chunksOf(answer({}, { runId: "turn" }))).toContainEqual({ type: "error", errorText: "Sorry" });
    expect((await app.runs.wait("turn")).run).toMatchObject({ status: "failed", error: { code: "BudgetExceeded" } });
    expect([new Set(log), log.at(-1), model.requests.length]).toEqual([new Set(expected), expected.at(-1), 1]);
  });

  it.each([
    [3, "paid | ok | Done"],
    [1, "paid | ok"],
  ])("of the budget in a tool is tried again by a retry, with at most %d steps", async (steps, expected) => {
    const [log, keys]: [string[], string[]] = [[], []];
    const model = mockModel([[call("c1", "charge"), call("c2", "act")], [say("Done")]]);
    const tools = {
      charge: toolOf(() => log.push("charged") && "paid"),
      act: toolOf((options) => (keys.push(toolContext(options).idempotencyKey) === 1 ? overspend() : "ok")),
    };
    const { answer, app } = await startApp(() => {
      const { stream } = streamText({ model, tools, prompt, stopWhen: ai.isStepCount(steps), onError() {} });
      const onEnd = ({ responseMessage }: Wire) => void log.push(summarize(responseMessage));
      return ai.createUIMessageStreamResponse({ stream: toUIMessageStream({ stream, onEnd }) });
    });
    await chunksOf(answer({}, { ...ann, runId: "turn" }));
    expect((await app.runs.wait("turn")).run.error?.code).toBe("BudgetExceeded");
    const { runId } = await app.runs.retry("turn");
    expect((await app.runs.wait(runId)).run.status).toBe("succeeded");
    expect(log).toEqual(["charged", "paid | output-error", expected]);
    expect(keys).toEqual([keys[0], keys[0]]);
    const chunks = await chunksOf(answer.resume("chat", { user: "ann" }, { runId }));
    expect(chunks.flatMap(({ output, errorText }) => output ?? errorText ?? [])).toEqual(["paid", "ok"]);
  });

  it.each([
    ["ResidencyViolation", { residency: "eu", llmRegion: "us-east-1" }, () => "ok"],
    ["FailedPrecondition", {}, (options: Wire) => toolContext(options).interrupt("Sure?")],
  ])("with %s ends the run, although the SDK would swallow it", async (code, options, execute) => {
    const model = mockModel([[call("c1", "act")], [say("Done")]]);
    const body = () => route(() => streamText({ model, prompt, stopWhen, tools: { act: toolOf(execute) } }));
    const region = "eu-west-1";
    const { answer, app } = await startApp(body, options as Wire, { region, store: new MemorySaver({ region }) });
    const chunks = await chunksOf(answer({}, { runId: "turn" }));
    expect(chunks.at(-1)).toEqual({ type: "error", errorText: mentioning(code) });
    expect(await app.runs.get("turn")).toMatchObject({ status: "failed", error: { code } });
    expect(model.requests.length).toBeLessThan(2);
  });
});

describe("saving", () => {
  it("has the same idempotency key if it is repeated", async () => {
    const [fault, keys] = [armedFault(), [] as string[]];
    let bodyKey = "";
    const { answer } = await startCluster((_input, context) => {
      const onEnd = () => void (keys.push(context.idempotencyUuid!) === 1 && fault.arm());
      bodyKey = context.idempotencyUuid!;
      return route(() => streamText({ model: mockModel([[say("Hi")]]), prompt }), { onEnd });
    }, fault);
    await chunksOf(answer({}));
    await until(() => keys.length === 2);
    expect(keys[1]).toBe(keys[0]);
    expect(keys[0]).not.toBe(bodyKey);
  });

  it("gets the partial answer after Stop, which another user cannot cause", async () => {
    const shop = createShop();
    const { answer, app } = await startApp(shop.body);
    const [first, queued] = [chunksOf(answer({}, { ...ann, runId: "turn" })), shop.isTalking()];
    await queued;
    const second = expect(answer({ n: 2 }, ann)).rejects.toEqual(errorWith("Cancelled"));
    await until(async () => (await app.runs.list({ threadId: "chat" })).runs.length === 2);
    for (const owner of [{ user: "ben" }, {}, { user: "ann", tenant: "other" }]) {
      await answer.stop("chat", owner);
      expect((await answer.resume("chat", owner)).status).toBe(204);
    }
    expect((await app.runs.get("turn")).status).toBe("running");
    await answer.stop("chat", { user: "ann" });
    expect((await first).at(-1)).toEqual({ type: "abort" });
    await second;
    await until(() => shop.log.length === 3);
    expect(shop.log).toEqual(["charged", "talking", "saved paid | Half  (aborted)"]);
  });

  it("happens although the page has left", async () => {
    const shop = createShop();
    const { answer } = await startApp(shop.body);
    await (await answer({}, ann)).body!.cancel();
    shop.open();
    await until(() => shop.log.includes("saved paid | Half done."));
  });
});

describe("resume", () => {
  it("shows the finished steps at another replica, and then the rest", async () => {
    const [shop, store] = [createShop(), new MemoryStore()];
    const replica = async () => (await startApp(shop.body, {}, { store: new MemorySaver({ store }) })).answer;
    const [one, other] = [await replica(), await replica()];
    const first = chunksOf(one({}, ann));
    await shop.isTalking();
    const page = new Page(routesOf(other), [question("Q")]);
    const resumed = page.resumeStream();
    await until(() => page.transcript[1] === "paid");
    shop.open();
    await Promise.all([first, resumed]);
    expect([page.error, page.transcript]).toEqual([undefined, ["Q", "paid | Half done."]]);
    expect((await other.resume("chat", { user: "ann" })).status).toBe(204);
  });

  it("first sends the message that the turn continues", async () => {
    const gate = Promise.withResolvers<void>();
    const model = mockModel(async (turn) => {
      if (turn === 1) return [say("May I?"), call("c2", "refund")];
      return turn === 0
        ? [{ type: "reasoning", text: "Hm." }, call("c1", "look")]
        : gate.promise.then(() => [say("Done")]);
    });
    const saved: ai.UIMessage[] = [];
    const tools = { look: toolOf(() => "seen"), refund: toolOf(() => "paid", { needsApproval: true }) };
    const { answer } = await startApp(({ messages: originalMessages }) => {
      const start = async (writer: Wire) => {
        const messages = await ai.convertToModelMessages(originalMessages);
        if (saved.length > 0) writer.write({ type: "data-early", data: "early" });
        return streamText({ model, tools, stopWhen, messages });
      };
      return route(start, { originalMessages, onEnd: ({ responseMessage }: Wire) => void saved.push(responseMessage) });
    });
    const page = new Page(routesOf(answer));
    await page.sendMessage({ text: "Refund" });
    await page.addToolApprovalResponse({ id: (page.lastMessage!.parts.at(-1) as Wire).approval.id, approved: true });
    const reloaded = new Page(routesOf(answer), structuredClone(page.messages));
    const sent = page.sendMessage();
    await until(() => model.requests.length === 3);
    const resumed = reloaded.resumeStream();
    await until(() => reloaded.transcript[1]!.includes("early"));
    gate.resolve();
    await Promise.all([sent, resumed]);
    expect(JSON.parse(JSON.stringify(reloaded.messages.slice(1)))).toEqual(JSON.parse(JSON.stringify([saved[1]])));
  });

  it.each([true, false])("shows the answer once after a lost worker, with a message ID: %s", async (hasId) => {
    const [fault, gate] = [armedFault(), Promise.withResolvers<void>()];
    const lose = async () => {
      if (model.requests.length > 1) await gate.promise;
      else await until(() => page.transcript[1]?.includes("Half")).then(fault.arm);
      return [];
    };
    const model = mockModel([[say("Half"), lose, say("done")]]);
    const { answer } = await startCluster(
      () => streamText({ model, prompt }).toUIMessageStreamResponse(hasId ? { generateMessageId: ai.generateId } : {}),
      fault,
    );
    const page = new Page(routesOf(answer));
    const sent = page.sendMessage({ text: "Q" });
    await until(() => model.requests.length > 1);
    gate.resolve();
    await sent;
    expect([page.error, page.transcript]).toEqual([undefined, ["Q", "Half | done"]]);
  });
});

describe("a thread", () => {
  it("joins equal input of the same user, and queues the rest", async () => {
    const shop = createShop();
    const { answer, app } = await startApp(shop.body, { user: ({ user }) => user });
    const send = (input: object) => chunksOf(answer(input, { threadId: "chat" }));
    const equal = [send({ user: "ann", n: 1 }), send({ n: 1, user: "ann" })];
    await shop.isTalking();
    const others = [send({ user: "ann", n: 2 }), chunksOf(answer({ user: "ann", n: 1 }, { ...ann, user: "ben" }))];
    await until(async () => (await app.runs.list({ threadId: "chat" })).runs.length === 3);
    const resumed = await answer.resume("chat", { user: "ann" });
    shop.open();
    const all = await Promise.all([...equal, chunksOf(resumed), ...others]);
    expect(all.map(textOf)).toEqual(Array(5).fill("Half done."));
    expect(new Set(all.slice(0, 3).map(([start]) => start.messageId)).size).toBe(1);
    expect(shop.log.filter((line) => line === "charged")).toHaveLength(3);
  });

  it("gives a repeated runId its stored response, but not another user's", async () => {
    const shop = createShop();
    shop.open();
    const { answer } = await startApp(shop.body);
    for (const _ of [1, 2]) expect(textOf(await chunksOf(answer({}, { ...ann, runId: "turn" })))).toBe("Half done.");
    await expect(answer({}, { ...ann, user: "ben", runId: "turn" })).rejects.toEqual(errorWith("AlreadyExists"));
    expect(shop.log).toHaveLength(3);
  });

  it("works with only a checkpointer", async () => {
    const shop = createShop();
    const answer = durableTurn({ name: "chat", checkpointer: new MemorySaver() }, shop.body);
    const first = chunksOf(answer({}, ann));
    await shop.isTalking();
    const resumed = await answer.resume("chat", { user: "ann" });
    shop.open();
    expect([await first, await chunksOf(resumed)].map(textOf)).toEqual(["Half done.", "Half done."]);
  });
});

it.each([
  ["bytes", {}],
  ["UI chunks", ai.UI_MESSAGE_STREAM_HEADERS],
])("an endless response of %s is cancelled some time after Stop", async (_kind, headers) => {
  let [skippedMs, pulls, isCancelled] = [0, 0, false];
  const clock = { ...systemPorts.clock, monotonicMs: () => performance.now() + skippedMs };
  const body = new ReadableStream({
    async pull(controller) {
      await sleep(systemPorts.timers, 0);
      pulls++;
      controller.enqueue(new TextEncoder().encode(": ping\n\n"));
    },
    cancel() {
      isCancelled = true;
    },
  });
  const options = { name: "chat", checkpointer: new MemorySaver(), ports: { ...systemPorts, clock } };
  const answer = durableTurn(options, () => new Response(body, { headers }));
  const text = (await answer({}, ann)).text().catch(() => "");
  await answer.stop("chat", { user: "ann" });
  await text;
  const pullsAtStop = pulls;
  await until(() => pulls > pullsAtStop + 3);
  skippedMs = 30_000;
  await until(() => isCancelled);
});

it("a turn has a timeline with usage and captured prompts, and is erased with its user", async () => {
  vi.stubEnv("AGENTMATIC_CAPTURE_MODEL_CALLS", "true");
  onTestFinished(() => void vi.unstubAllEnvs());
  const [shop, store] = [createShop(), new MemorySaver()];
  const { answer, app } = await startApp(shop.body, { price: { inputPerMillion: 1, outputPerMillion: 2 } }, { store });
  shop.open();
  await chunksOf(answer({}, { ...ann, runId: "turn" }));
  const api = dataApiOf(app.runs as Wire);
  const spans = (await api.getTimeline({ runId: "turn" })).steps.flatMap((step) => step.spans);
  const calls = spans.filter(({ kind }) => kind === "model");
  const usage = { inputTokens: 3, outputTokens: 2, cost: expect.any(Number) };
  expect(calls).toMatchObject([usage, usage]);
  expect(JSON.stringify((await api.getModelCall({ runId: "turn", callId: calls[0]!.callId! })).prompt)).toContain(
    prompt,
  );
  await erase(store, { user: "ann" });
  expect([await store.get("chat", ""), await store.getRun("turn")]).toEqual([undefined, undefined]);
});

it("a turn starts, resumes and stops through a URL", async () => {
  const shop = createShop();
  const deployed = durableTurn({ name: "chat" }, (_input: { n: number }) => shop.body());
  const answer = await connectTurn<typeof deployed>("chat", await serve(deployed.graph));
  const response = await answer({ n: 1 }, ann);
  expect(response.headers.get("x-vercel-ai-ui-message-stream")).toBe("v1");
  await shop.isTalking();
  expect((await answer.resume("chat", { user: "ben" })).status).toBe(204);
  const page = new Page(routesOf(answer));
  const resumed = page.resumeStream();
  await until(() => page.transcript[0] === "paid | Half ");
  await answer.stop("chat", { user: "ann" });
  await resumed;
  expect((await chunksOf(response)).at(-1)).toEqual({ type: "abort" });
  shop.open();
  expect(textOf(await chunksOf(answer({ n: 1 }, ann)))).toBe("Half done.");
  expect(shop.log.filter((line) => line.startsWith("saved"))).toEqual([
    "saved paid | Half  (aborted)",
    "saved paid | Half done.",
  ]);
});

it("durable warns once, at the fourth agent of one name", () => {
  const warn = spyOnWarnings();
  const build = () => durable(new ai.ToolLoopAgent({ model: mockModel([]) }), { name: "rebuilt" });
  const counts = Array.from({ length: 6 }, () => build() && warn.mock.calls.length);
  expect(counts).toEqual([0, 0, 0, 1, 1, 1]);
  expect(warn.mock.calls[0]![0]).toEqual(mentioning("durableTurn", "Hot reloading"));
});
