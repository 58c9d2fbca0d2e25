/** What a message or Stop does to a tool call that needs approval, and what the page is told of it. */
import { isToolUIPart, tool as sdkTool, ToolLoopAgent } from "ai";
import { describe, expect, it } from "vitest";
import { z } from "zod";
import { Agent, MemorySaver, tool } from "../../../../src/mod.ts";
import { chatHandler, durable, toolContext } from "../../../../src/sdk/ai-sdk/mod.ts";
import { scriptedModel, toolCall } from "../../../../src/testing/mod.ts";
import { api, TestChat } from "./test-chat.ts";

type Work = (context: {
  readonly signal: AbortSignal;
  waitForSignal(name: string): Promise<unknown>;
}) => Promise<unknown>;

const createModel = () =>
  scriptedModel(({ prompt }) => {
    const { role, content } = prompt.at(-1)!;
    const text = JSON.stringify(content);
    if (role === "tool") return "Done.";
    return text.includes("Refund") ? toolCall("refund") : text.includes("Look") ? toolCall("look") : "Welcome.";
  });

const agents = {
  builder(work: Work) {
    const define = (name: string, approval: boolean) =>
      tool({ name, description: name, input: z.object({}), approval, execute: (_input, context) => work(context) });
    const tools = [define("refund", true), define("look", false)];
    return Agent.builder("desk").llm(createModel()).tools(tools).checkpoint(new MemorySaver()).build();
  },
  durable(work: Work) {
    const define = () =>
      sdkTool({ inputSchema: z.object({}), execute: (_input, options) => work(toolContext(options)) });
    const tools = { refund: define(), look: define() };
    const agent = new ToolLoopAgent({ model: createModel(), tools, toolApproval: { refund: "user-approval" } });
    return durable(agent, { name: "desk", checkpointer: new MemorySaver() });
  },
};

/** Says for each call whether it has finished, has never run, or may have taken effect. */
function outcomesOf({ messages }: TestChat): unknown[] {
  return messages
    .flatMap(({ parts }) => parts.filter(isToolUIPart))
    .map((part) => part.toolMetadata?.outcome ?? part.state);
}

describe.each(["builder", "durable"] as const)("a %s agent", (kind) => {
  /** Leaves the agent in its tool until `finish` is called. */
  async function startCall(text: string, work?: Work) {
    const started = Promise.withResolvers<AbortSignal>();
    const finished = Promise.withResolvers<string>();
    const agent = agents[kind]((context) => {
      started.resolve(context.signal);
      context.signal.addEventListener("abort", () => finished.reject(context.signal.reason));
      return work ? work(context) : finished.promise;
    });
    finished.promise.catch(() => undefined);
    const handler = chatHandler(agent, { authorize: () => true, maxWaitMs: 0 });
    const post = (path: string, body: object) => {
      const headers = { "content-type": "application/json" };
      return handler(new Request(api + path, { method: "POST", headers, body: JSON.stringify(body) }));
    };
    const chat = await TestChat.load(handler);
    const sent = chat.sendMessage({ text });
    if (text === "Refund") await sent.then(() => chat.decide(true));
    return {
      agent,
      chat,
      signal: await started.promise,
      finish: () => finished.resolve("refunded"),
      thank: () =>
        post("", { id: "c1", message: { id: "m2", role: "user", parts: [{ type: "text", text: "Thanks!" }] } }),
      stop: () => post("/c1/stop", {}),
      storedOutcomes: async () => outcomesOf(await TestChat.load(handler)),
      stored: async () => (await TestChat.load(handler)).transcript,
    };
  }

  const bothTurns = ["Refund", "tool-refund: refunded | Done.", "Thanks!", "Welcome."];

  it("finishes an approved call, and then answers the message", async () => {
    const call = await startCall("Refund");
    const response = await call.thank();
    expect(call.signal.aborted).toBe(false);
    call.finish();
    expect(await response.text()).toContain("Welcome.");
    expect(await call.stored()).toEqual(bothTurns);
  });

  it("keeps the durable wait of an approved call", async () => {
    const call = await startCall("Refund", (context) => context.waitForSignal("paid"));
    await expect.poll(() => call.chat.status).toBe("ready");
    await (await call.thank()).text();
    await call.agent.graph.signal("c1", "paid", "refunded");
    await expect.poll(call.stored, { timeout: 10_000 }).toEqual(bothTurns);
  });

  it("stops an approved call at Stop, and says that it may have taken effect", async () => {
    const call = await startCall("Refund");
    await call.stop();
    expect(call.signal.aborted).toBe(true);
    await expect.poll(() => outcomesOf(call.chat)).toEqual(["unknown"]);
    expect(await call.storedOutcomes()).toEqual(["unknown"]);
    await (await call.thank()).text();
    expect(await call.storedOutcomes()).toEqual(["unknown"]);
  });

  it.each(["Stop", "a message"])("says that a call has not run if %s withdraws its request", async (cause) => {
    const handler = chatHandler(
      agents[kind](async () => "refunded"),
      { authorize: () => true },
    );
    const storedOutcomes = async () => outcomesOf(await TestChat.load(handler));
    const chat = await TestChat.load(handler);
    await chat.sendMessage({ text: "Refund" });
    if (cause === "Stop") {
      await handler(new Request(`${api}/c1/stop`, { method: "POST", headers: { "content-type": "application/json" } }));
      expect(await storedOutcomes()).toEqual(["not-executed"]);
    }
    await chat.sendMessage({ text: "Refund" });
    expect(await storedOutcomes()).toEqual(["not-executed", "approval-requested"]);
    await chat.decide(true);
    await expect.poll(storedOutcomes).toEqual(["not-executed", "output-available"]);
  });

  it("cancels a call that needed no approval", async () => {
    const call = await startCall("Look");
    expect(await (await call.thank()).text()).toContain("Welcome.");
    expect(call.signal.aborted).toBe(true);
  });
});

it("tells the calls of one stopped step apart, on the stream as in the history", async () => {
  const define = (name: string, execute: () => unknown, approval = false) =>
    tool({ name, description: name, input: z.object({}), approval, execute });
  const tools = [
    define("look", () => "found"),
    define("ship", () => new Promise(() => {})),
    define("pay", () => "paid", true),
  ];
  const llm = scriptedModel([["look", "ship", "pay"].map((name) => toolCall(name))]);
  const agent = Agent.builder("desk").llm(llm).tools(tools).checkpoint(new MemorySaver()).build();
  const handler = chatHandler(agent, { authorize: () => true });
  const storedOutcomes = async () => outcomesOf(await TestChat.load(handler));
  const chat = await TestChat.load(handler);
  const answer = chat.sendMessage({ text: "Go" });
  await expect.poll(storedOutcomes).toEqual(["output-available", "input-available", "input-available"]);
  await handler(new Request(`${api}/c1/stop`, { method: "POST", headers: { "content-type": "application/json" } }));
  await answer;
  expect(outcomesOf(chat)).toEqual(["output-available", "unknown", "not-executed"]);
  expect(await storedOutcomes()).toEqual(outcomesOf(chat));
});
