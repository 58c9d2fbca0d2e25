/** What a user can do during an answer, and how a page loads a long chat. */
import { describe, expect, it, onTestFinished, vi } from "vitest";
import { z } from "zod";
import { AgentmaticError, CompiledGraph, MemorySaver, tool } from "../../../../src/mod.ts";
import { type ChatHandlerOptions, chatHandler } from "../../../../src/sdk/ai-sdk/mod.ts";
import { type Script, scriptedModel, toolCall } from "../../../../src/testing/model/scripted-model.ts";
import { InProcessCluster } from "../../../integration/features/in-process-cluster.ts";
import {
  type AgentKind,
  agentKinds,
  commitsLate,
  createAgentGraph,
  declareDeviations,
} from "../../../support/agents/agent-kinds.ts";
import { api, TestChat } from "./test-chat.ts";

const eventually = <T>(read: () => T) => expect.poll(read, { timeout: 10_000, interval: 10 });

/** The tool `look`, the word "[pause]" and the end of a call of `send` wait for `release`. */
async function setUpKind(
  kind: AgentKind,
  script: Script,
  where = "in process",
  options: Partial<ChatHandlerOptions> = {},
) {
  const { promise: gate, resolve: release } = Promise.withResolvers<void>();
  const llm = scriptedModel(script, { by: "call" });
  const prompts: string[] = [];
  const doStream = llm.doStream.bind(llm);
  llm.doStream = async (call) => {
    prompts.push(JSON.stringify(call.prompt));
    const pause = new TransformStream({
      async transform(part, controller) {
        if (part.delta === "[pause] " || (part.type === "tool-call" && part.toolName === "send")) await gate;
        if (part.delta !== "[pause] ") controller.enqueue(part);
      },
    });
    return { stream: (await doStream(call)).stream.pipeThrough(pause) };
  };
  const send = vi.fn(() => "sent");
  const common = { description: "A tool.", input: z.object({}) };
  const tools = [
    tool({ ...common, name: "look", execute: () => gate.then(() => "found") }),
    tool({ ...common, name: "send", execute: send }),
    tool({ ...common, name: "pay", approval: true, execute: () => "paid" }),
    tool({ ...common, name: "wait", execute: (_input, context) => context.waitForSignal("go") }),
  ];
  const agent = createAgentGraph(kind, { llm, tools });
  const cluster = where === "in process" ? undefined : await InProcessCluster.start([agent.plan]);
  // This also starts the service that releases held runs.
  const client = cluster?.asClient(agent);
  const remote = where === "on peers" ? client : cluster?.bind(agent);
  const graph = remote ?? (new CompiledGraph(agent.plan, { checkpointer: new MemorySaver() }) as typeof agent);
  onTestFinished(async () => {
    release();
    await cluster?.[Symbol.asyncDispose]();
  });
  const handler = chatHandler(graph, { authorize: () => true, ...options });
  const { saver } = await graph.openThread("c1");
  const chat = await TestChat.load(handler);
  const stored = async () => (await TestChat.load(handler)).transcript;
  const responses: Promise<void>[] = [];
  return {
    ...{ chat, graph, handler, llm, prompts, release, saver, send, stored },
    stop: () => handler(new Request(`${api}/c1/stop`, { method: "POST" })),
    /** Sends a message, and waits until it is accepted and the page shows `shown`. */
    async say(text: string, shown: string = text) {
      responses.push(chat.sendMessage({ text }));
      await eventually(stored).toContain(text);
      await eventually(() => chat.transcript.join()).toContain(shown);
    },
    async settle() {
      await Promise.all(responses);
      await eventually(async () =>
        (await saver.listRuns({ threadId: "c1", statuses: ["queued", "running"], limit: 9 })).some(
          ({ active }) => active,
        ),
      ).toBe(false);
    },
  };
}

describe.each([
  ["builder", "in process"],
  ["builder", "on workers"],
  ["builder", "on peers"],
  ["durable", "in process"],
  ["durable", "on workers"],
] as const)("a chat with a %s agent %s", (kind, where) => {
  const setUp = setUpKind.bind(undefined, kind);

  it("keeps stopped text for the page and the model, without its partial tool call", async () => {
    const t = await setUp([[{ type: "text", text: "I will write." }, toolCall("send")], "Fine."], where);
    await t.say("Go", "tool-send");
    await t.stop();
    t.release();
    const page = await TestChat.load(t.handler);
    await page.resumeStream();
    expect(page.lastMessage?.metadata).toEqual({ stopped: true });
    await page.sendMessage({ text: "Do not" });
    expect(await t.stored()).toEqual(["Go", "I will write.", "Do not", "Fine."]);
    expect(t.prompts[1]).toMatch(/I will write.*was stopped.*Do not/);
    expect(t.send).not.toHaveBeenCalled();
  });

  it("delivers steering messages in order before the next model call, which may ask for approval", async () => {
    const t = await setUp([toolCall("look"), toolCall("pay"), "Done."], where, { whenBusy: "steer" });
    await t.say("Go", "tool-look");
    await t.say("Cheap");
    await t.say("Quick");
    t.release();
    await eventually(() => t.chat.transcript.at(-1)).toBe("tool-pay: approval-requested");
    await eventually(() => t.chat.status).toBe("ready");
    await t.chat.decide(true);
    const expected = ["Go", "tool-look: found", "Cheap", "Quick", "tool-pay: paid | Done."];
    await eventually(() => t.chat.transcript.filter(Boolean)).toEqual(expected);
    await t.settle();
    expect(await t.stored()).toEqual(expected);
    expect(t.llm.calls).toHaveLength(3);
    expect(t.prompts[1]).toMatch(/found.*Cheap.*Quick/);
  });

  it("makes a steering message the next turn if no model call follows", async () => {
    const t = await setUp(["One and [pause] two", "Three"], where, { whenBusy: "steer" });
    await t.say("Go", "One");
    await t.say("More");
    t.release();
    await t.settle();
    expect(t.chat.transcript).toEqual(["Go", "One and two", "More", "Three"]);
    expect(await t.stored()).toEqual(t.chat.transcript);
  });

  it("delivers a steering message after a durable wait", async () => {
    const t = await setUp([toolCall("wait"), "Done.", "Bye."], where, { whenBusy: "steer", maxWaitMs: 0 });
    await t.say("Go");
    await t.settle();
    await t.say("Cheap");
    await t.settle();
    await t.graph.signal("c1", "go", "ok");
    await eventually(t.stored).toContain("Done.");
    await t.say("Thanks");
    await eventually(t.stored).toEqual(["Go", "tool-wait: ok", "Cheap", "Done.", "Thanks", "Bye."]);
    expect(t.llm.calls).toHaveLength(3);
  });
});

describe.each(agentKinds)("a chat with a %s agent", (kind) => {
  const setUp = setUpKind.bind(undefined, kind);
  declareDeviations(kind, { "keeps an undelivered message for the next turn after a stop in wait": commitsLate });

  it("delivers a steering message once if the attempt is lost after its commit", async () => {
    const t = await setUp([toolCall("look"), "Done."], "on workers", { whenBusy: "steer" });
    await t.say("Go", "tool-look");
    await t.say("Cheap");
    const commit = MemorySaver.prototype.commit;
    const spy = vi.spyOn(MemorySaver.prototype, "commit").mockImplementation(async function (
      this: MemorySaver,
      request,
    ) {
      const result = await commit.call(this, request);
      if (!request.some(({ checkpoint }) => checkpoint?.checkpointId.includes("~steering"))) return result;
      spy.mockRestore();
      throw new AgentmaticError("FencedOut", "The worker lost its claim.");
    });
    t.release();
    await t.settle();
    expect(vi.isMockFunction(t.saver.commit)).toBe(false);
    expect(t.chat.transcript).toEqual(["Go", "tool-look: found", "Cheap", "Done."]);
    expect(await t.stored()).toEqual(t.chat.transcript);
    expect(t.llm.calls).toHaveLength(2);
  });

  it("does not deliver another user's message to a running agent", async () => {
    let user = "ann";
    const t = await setUp([toolCall("look"), "For Ann.", "For Bob."], "in process", {
      whenBusy: "steer",
      authorize: ({ chatId }) => ({ threadId: chatId, user }),
    });
    await t.say("Go", "tool-look");
    user = "bob";
    await t.say("Mine");
    t.release();
    await t.settle();
    expect(t.chat.transcript).toEqual(["Go", "tool-look: found | For Ann.", "Mine", "For Bob."]);
  });

  it.each(["look", "wait"])("keeps an undelivered message for the next turn after a stop in %s", async (name) => {
    const t = await setUp([toolCall(name), "Hello."], "in process", { whenBusy: "steer", maxWaitMs: 0 });
    await t.say("Go", "tool-");
    await t.say("Cheap");
    if (name === "wait") await t.settle();
    await t.stop();
    await t.say("Hi", "Hello.");
    await t.settle();
    expect(await t.stored()).toEqual(["Go", `tool-${name}: output-error`, "Cheap", "Hi", "Hello."]);
    expect(t.prompts[1]).toMatch(/Go.*Cheap.*Hi/);
  });

  it.each(["continued", "regenerated"])("replaces stopped text when the answer is %s", async (how) => {
    const t = await setUp(["One and [pause] two", "Again"]);
    await t.say("Go", "One");
    await t.stop();
    await t.settle();
    await (how === "continued" ? t.graph.invoke(null, { threadId: "c1" }) : t.chat.regenerate());
    expect(await t.stored()).toEqual(["Go", "Again"]);
  });

  it.each([
    ["before its first word", "[pause] two"],
    ["in a tool", toolCall("look")],
    ["at an approval", toolCall("pay")],
  ])("marks an answer that was stopped %s, also after later turns", async (_when, reply) => {
    const t = await setUp([reply, "Hello."], "on workers");
    await t.say("Go");
    await eventually(() => t.llm.calls.length).toBe(1);
    if (JSON.stringify(reply).includes("pay")) await t.settle();
    await t.stop();
    const readMarks = async () => (await TestChat.load(t.handler)).messages.map(({ metadata }) => metadata);
    expect(await readMarks()).toEqual([undefined, { stopped: true }]);
    await (await TestChat.load(t.handler)).sendMessage({ text: "Hi" });
    expect(await readMarks()).toEqual([undefined, { stopped: true }, undefined, undefined]);
  });

  it("marks only the last answer of a steered run as stopped", async () => {
    const t = await setUp([toolCall("look"), toolCall("pay"), "Hello."], "in process", { whenBusy: "steer" });
    await t.say("Go", "tool-look");
    await t.say("Cheap");
    t.release();
    await eventually(t.stored).toContain("tool-pay: approval-requested");
    await t.settle();
    await t.stop();
    const readMarks = async () => (await TestChat.load(t.handler)).messages.map(({ metadata }) => metadata);
    const marks = [undefined, undefined, undefined, { stopped: true }];
    expect(await readMarks()).toEqual(marks);
    await (await TestChat.load(t.handler)).sendMessage({ text: "Hi" });
    expect(await readMarks()).toEqual([...marks, undefined, undefined]);
  });

  it("discards stopped text on request", async () => {
    const t = await setUp(["One and [pause] two"], "in process", { keepStoppedText: false });
    await t.say("Go", "One");
    await t.stop();
    expect(await t.stored()).toEqual(["Go"]);
  });

  it("pages the history backwards, and resumes an idle chat without reading it", async () => {
    const { chat, handler, saver } = await setUp(["A", "B"]);
    for (const text of ["1", "2"]) await chat.sendMessage({ text });
    const ids = chat.messages.map(({ id }) => ({ id }));
    const get = (path: string) => handler(new Request(`${api}/c1/${path}`));
    expect(await (await get("messages?limit=3")).json()).toMatchObject(ids.slice(1));
    expect(await (await get(`messages?limit=3&before=${ids[1]!.id}`)).json()).toMatchObject(ids.slice(0, 1));
    for (const query of ["limit=0", "limit=x", "before=gone"])
      expect((await get(`messages?${query}`)).status).toBe(400);
    const read = vi.spyOn(saver, "get");
    expect((await get("stream")).status).toBe(204);
    expect(read).not.toHaveBeenCalled();
  });
});
