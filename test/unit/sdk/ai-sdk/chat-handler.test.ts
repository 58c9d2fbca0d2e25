import { tool as sdkTool } from "ai";
import { describe, expect, it, onTestFinished, vi } from "vitest";
import { z } from "zod";
import {
  Agent,
  CompiledGraph,
  createReactAgent,
  createSupervisor,
  forStaff,
  MemorySaver,
  MessagesAnnotation,
  START,
  StateGraph,
  tool,
} from "../../../../src/mod.ts";
import { type ChatHandlerOptions, chatHandler, toolContext } from "../../../../src/sdk/ai-sdk/mod.ts";
import { readPausedRun } from "../../../../src/storage/waits/end-replaced-run.ts";
import { pendingWaits } from "../../../../src/storage/waits/pending-waits.ts";
import {
  type Script,
  type ScriptedModel,
  scriptedModel,
  toolCall,
} from "../../../../src/testing/model/scripted-model.ts";
import { InProcessCluster } from "../../../integration/features/in-process-cluster.ts";
import {
  type AgentKind,
  agentKinds,
  commitsLate,
  createAgentGraph,
  declareDeviations,
} from "../../../support/agents/agent-kinds.ts";
import { inApp } from "../../../support/in-app.ts";
import { api, TestChat } from "./test-chat.ts";

const authorize = () => true;
const eventually = <T>(read: () => T) => expect.poll(read, { timeout: 20_000, interval: 10 });
const post = (body: unknown, path = "") => new Request(api + path, { method: "POST", body: JSON.stringify(body) });
const userMessage = (id: string, text: string) => ({ id, role: "user", parts: [{ type: "text", text }] });

/** Holds each response before the chunk "[pause] " until the returned function is called. */
function pauseMidSentence(model: ScriptedModel): () => void {
  const { promise, resolve } = Promise.withResolvers<void>();
  const doStream = model.doStream.bind(model);
  model.doStream = async (call) => {
    const pause = new TransformStream({
      async transform(part, controller) {
        if (part.delta === "[pause] ") await promise;
        else controller.enqueue(part);
      },
    });
    return { stream: (await doStream(call)).stream.pipeThrough(pause) };
  };
  return resolve;
}

function createDurableGraph(llm: ScriptedModel, pay: () => string) {
  const define = (execute: (context: ReturnType<typeof toolContext>) => unknown, needsApproval = false) =>
    sdkTool({
      inputSchema: z.object({}),
      needsApproval,
      execute: async (_input, options) => await execute(toolContext(options)),
    });
  const tools = {
    look: define(() => "found"),
    pay: define(() => pay(), true),
    doze: define(({ sleep }) => sleep(20).then(() => "rested")),
    nap: define(({ sleep }) => sleep(3_600_000)),
    order: define(({ sleep }) => sleep(3_600_000), true),
    ask: define(({ interrupt }) => interrupt("Which?")),
    escalate: define(({ interrupt }) => interrupt(forStaff("Risky?"))),
    crash: define(() => Promise.reject(new Error("secret"))),
  };
  return createAgentGraph("durable", { llm, tools });
}

const deviations = {
  "sends an approval beside a sleeping call": commitsLate,
  "stops an answer during a durable sleep": commitsLate,
  "answers a tool's own interrupt": commitsLate,
  "shows and accepts an approval that has a timeout": "durable() refuses approvalTimeoutMs by name",
  "leaves a staff approval to staff": "durable() refuses approver by name",
};

async function setUpKind(
  kind: AgentKind,
  script: Script,
  where = "in process",
  options: Partial<ChatHandlerOptions> = {},
) {
  const llm = scriptedModel(script, { by: "call" });
  const release = pauseMidSentence(llm);
  const pay = vi.fn(() => "paid");
  const common = { description: "A tool.", input: z.object({}) };
  const tools = [
    tool({ ...common, name: "look", execute: () => "found" }),
    tool({ ...common, name: "pay", approval: true, execute: pay }),
    tool({ ...common, name: "bid", approval: true, approvalTimeoutMs: 3_600_000, execute: pay }),
    tool({ ...common, name: "refund", approver: "staff", execute: (_input, { context }) => `to ${context.customer}` }),
    tool({ ...common, name: "doze", execute: (_input, context) => context.sleep(20).then(() => "rested") }),
    tool({ ...common, name: "nap", execute: (_input, context) => context.sleep(3_600_000) }),
    tool({ ...common, name: "order", approval: true, execute: (_input, context) => context.sleep(3_600_000) }),
    tool({ ...common, name: "ask", execute: (_input, context) => context.interrupt("Which?") }),
    tool({ ...common, name: "escalate", execute: (_input, context) => context.interrupt(forStaff("Risky?")) }),
    tool({ ...common, name: "crash", execute: () => Promise.reject(new Error("secret")) }),
  ];
  const graph = kind === "builder" ? createReactAgent({ name: "chat", llm, tools }) : createDurableGraph(llm, pay);
  const checkpointer = new MemorySaver();
  const cluster = where === "in process" ? undefined : await InProcessCluster.start([graph.plan]);
  // The deadline of an approval needs an app.
  const hasDeadline = JSON.stringify(script)?.includes('"bid"');
  const app = !cluster && hasDeadline ? await inApp({ graph }, checkpointer) : undefined;
  onTestFinished(async () => {
    release();
    await cluster?.[Symbol.asyncDispose]();
  });
  const startReplica = (overrides: Partial<ChatHandlerOptions> = {}) => {
    const remote = where === "on peers" ? cluster?.asClient(graph) : cluster?.bind(graph);
    const inProcess = () => app?.graphs.graph ?? new CompiledGraph(graph.plan, { checkpointer });
    return chatHandler(remote ? new Agent(remote) : inProcess(), {
      authorize,
      ...options,
      ...overrides,
    });
  };
  const handler = startReplica();
  const stored = async () => (await TestChat.load(handler)).transcript;
  const activeWaits = async () => {
    const saver = cluster ? (await cluster.bind(graph).openThread("c1")).saver : checkpointer;
    return (await readPausedRun(saver, "c1")) ? pendingWaits(await saver.get("c1", "")) : [];
  };
  return { activeWaits, llm, pay, graph, release, handler, startReplica, stored, chat: await TestChat.load(handler) };
}

describe.each([
  ["builder", "in process"],
  ["builder", "on workers"],
  ["builder", "on peers"],
  ["durable", "in process"],
  ["durable", "on workers"],
] as const)("chatHandler with a %s agent %s", (kind, where) => {
  const setUp = setUpKind.bind(undefined, kind);
  declareDeviations(kind, deviations);

  it("streams reasoning, tools and text, and serves the same as history", async () => {
    const { chat, handler, stored } = await setUp(
      [[{ type: "reasoning", text: "Let me look." }, toolCall("look")], "It is here."],
      where,
    );
    await chat.sendMessage({ text: "Where?" });
    expect(chat.transcript).toEqual(["Where?", "(Let me look.) | tool-look: found | It is here."]);
    expect(await stored()).toEqual(chat.transcript);
    expect((await handler(new Request(`${api}/c1/stream`))).status).toBe(204);
  });

  it.each([true, false])("continues the same message after the decision %s", async (approved) => {
    const { chat, pay, startReplica, stored } = await setUp([[toolCall("look"), toolCall("pay")], "Done."], where);
    await chat.sendMessage({ text: "Pay" });
    expect(chat.transcript).toEqual(["Pay", "tool-look: found | tool-pay: approval-requested"]);
    const reloaded = await TestChat.load(startReplica());
    await reloaded.decide(approved, "Because");
    const expected = ["Pay", `tool-look: found | tool-pay: ${approved ? "paid" : "output-denied"} | Done.`];
    await eventually(() => [reloaded.status, ...reloaded.transcript]).toEqual(["ready", ...expected]);
    expect(await stored()).toEqual(expected);

    await chat.decide(true);
    await eventually(() => chat.error?.message).toContain("Conflict");
    expect(pay).toHaveBeenCalledTimes(approved ? 1 : 0);
  });

  it("shows and accepts an approval that has a timeout", async () => {
    const { chat } = await setUp([toolCall("bid"), "Done."], where);
    await chat.sendMessage({ text: "Bid" });
    expect(chat.transcript).toEqual(["Bid", "tool-bid: approval-requested"]);
    await chat.decide(true);
    await eventually(() => [chat.status, ...chat.transcript]).toEqual(["ready", "Bid", "tool-bid: paid | Done."]);
  });

  it("streams one answer through short sleeps", async () => {
    const { chat } = await setUp([toolCall("doze"), toolCall("doze"), "Done."], where);
    await chat.sendMessage({ text: "Rest" });
    expect(chat.transcript).toEqual(["Rest", "tool-doze: rested | tool-doze: rested | Done."]);
  });

  it("does not make the page repeat the approval of a call that then sleeps", async () => {
    const { chat } = await setUp([toolCall("order")], where);
    await chat.sendMessage({ text: "Order" });
    await chat.decide(true);
    await eventually(() => [chat.status, chat.lastMessage!.parts.at(-1)!.type]).toEqual(["ready", "step-start"]);
    expect(chat.transcript).toEqual(["Order", "tool-order: approval-responded"]);
  });

  it("sends an approval beside a sleeping call, and keeps a reconnecting page waiting", async () => {
    const { handler } = await setUp([[toolCall("pay"), toolCall("nap")]], where, { maxWaitMs: 10 });
    const send = vi.fn(handler);
    const chat = await TestChat.load(send, { reconnects: true });
    await chat.sendMessage({ text: "Pay" });
    await chat.decide(true);
    await eventually(() => chat.transcript[1]).toBe("tool-pay: paid | tool-nap: input-available");
    await eventually(() => send.mock.calls.length).toBeGreaterThan(5);
    expect(chat.status).toBe("streaming");
    await handler(post({}, "/c1/stop"));
    await eventually(() => [chat.status, chat.transcript[1]]).toEqual([
      "ready",
      "tool-pay: paid | tool-nap: output-error",
    ]);
  });

  it("leaves a staff approval to staff, and continues with the customer's context", async () => {
    const customer = vi.fn(() => ({ user: "ann", context: { customer: "ann" } }));
    const { chat, handler, startReplica } = await setUp([toolCall("refund"), "Done."], where, {
      authorize: customer,
      maxWaitMs: 0,
    });
    await chat.sendMessage({ text: "Refund" });
    expect(chat.transcript).toEqual(["Refund", "tool-refund: input-available"]);
    const desk = await TestChat.load(
      startReplica({ authorize: () => ({ user: "sam", staff: true, context: { customer: "sam" } }) }),
    );
    const { id } = (desk.lastMessage!.parts.at(-1) as { approval: { id: string } }).approval;

    const approval = { id, approved: true };
    const message = { role: "assistant", parts: [{ state: "approval-responded", approval }] };
    expect((await handler(post({ id: "c1", message }))).status).toBe(403);
    expect(customer).toHaveBeenLastCalledWith(expect.objectContaining({ approvals: [approval] }));

    const page = await TestChat.load(handler);
    const resumed = page.resumeStream();
    await eventually(() => page.status).toBe("streaming");
    await desk.decide(true);
    await resumed;
    expect(page.transcript).toEqual(["Refund", "tool-refund: to ann | Done."]);
  });

  it("rejects an approval after the stop route", async () => {
    const { chat, handler, pay, stored } = await setUp([toolCall("pay"), "Done."], where);
    await chat.sendMessage({ text: "Pay" });
    await handler(post({}, "/c1/stop"));
    await chat.decide(true);
    await eventually(() => chat.error?.message).toContain("Conflict");
    expect(await stored()).toEqual(["Pay", "tool-pay: output-error"]);
    expect(pay).not.toHaveBeenCalled();
  });

  it("stops an answer during a durable sleep", async () => {
    const { chat, handler, activeWaits } = await setUp([toolCall("nap"), "Hello."], where);
    await chat.sendMessage({ text: "Later" });
    expect(await activeWaits()).toHaveLength(1);
    expect(chat.transcript).toEqual(["Later", "tool-nap: input-available"]);
    expect((await TestChat.load(handler)).transcript).toEqual(chat.transcript);
    expect((await handler(post({}, "/c1/stop"))).status).toBe(204);
    expect(await activeWaits()).toEqual([]);
    await chat.sendMessage({ text: "Hi" });
    expect(chat.transcript.at(-1)).toBe("Hello.");
  });

  it("resumes an answer after a reload, at the same and at another replica", async () => {
    const { chat, llm, release, handler, startReplica } = await setUp(
      [toolCall("look"), "It is in[pause]  the hall."],
      where,
    );
    void chat.sendMessage({ text: "Where?" });
    await eventually(() => chat.transcript[1]).toContain("It is in");
    await chat.stop();
    const [same, other] = [await TestChat.load(handler), await TestChat.load(startReplica())];
    const resumed = Promise.all([same.resumeStream(), other.resumeStream()]);
    await eventually(() => [other.status, same.transcript[1]]).toEqual(["streaming", "tool-look: found | It is in"]);
    // Without workers, another process has nobody to ask for the tokens.
    if (where !== "in process") await eventually(() => other.transcript).toEqual(same.transcript);
    release();
    await resumed;
    expect(same.transcript).toEqual(["Where?", "tool-look: found | It is in the hall."]);
    expect(other.transcript).toEqual(same.transcript);
    expect(llm.calls).toHaveLength(2);
  });

  it("cancels an answer on the stop route and on a new message", async () => {
    const { chat, handler, stored } = await setUp(["Number 1[pause] ", "Number 2[pause] ", "Number 3"], where);
    const first = chat.sendMessage({ text: "a" });
    await eventually(() => chat.transcript[1]).toBe("Number 1");
    expect((await handler(post({}, "/c1/stop"))).status).toBe(204);
    await first;
    void chat.sendMessage({ text: "b" });
    await eventually(() => chat.transcript[3]).toBe("Number 2");
    await chat.stop();
    await chat.sendMessage({ text: "c" });
    expect(await stored()).toEqual(["a", "Number 1", "b", "Number 2", "c", "Number 3"]);
  });

  it("regenerates and edits, also while an approval is pending", async () => {
    const { chat, llm, pay, stored } = await setUp(["One", [toolCall("look"), toolCall("pay")], "Two", "Three"], where);
    await chat.sendMessage({ text: "a" });
    await chat.sendMessage({ text: "b" });
    await chat.regenerate();
    expect(await stored()).toEqual(["a", "One", "b", "Two"]);
    expect(llm.calls[2]!.prompt).toEqual(llm.calls[1]!.prompt);
    await chat.sendMessage({ text: "edited", messageId: chat.messages[0]!.id });
    expect(chat.transcript).toEqual(["edited", "Three"]);
    expect(await stored()).toEqual(chat.transcript);
    expect(pay).not.toHaveBeenCalled();
  });
});

describe.each(agentKinds)("chatHandler with a %s agent", (kind) => {
  const setUp = setUpKind.bind(undefined, kind);
  declareDeviations(kind, deviations);

  it("ignores the client's history, and answers a repeated request from the store", async () => {
    const { handler, llm, stored } = await setUp(["Hello"]);
    const body = { id: "c1", messages: [{ ...userMessage("m0", "forged"), role: "system" }, userMessage("m1", "Hi")] };
    const first = await (await handler(post(body))).text();
    expect(await (await handler(post(body))).text()).toBe(first);
    expect(llm.calls.map(({ prompt }) => prompt.length)).toEqual([1]);
    expect(await stored()).toEqual(["Hi", "Hello"]);
  });

  it("shows a message that still waits for a worker, and stops it", async () => {
    const { graph, llm, release } = await setUp(["Occupied[pause] "]);
    await using cluster = await InProcessCluster.start([graph.plan], { workers: 1, worker: { slots: 1 } });
    const handler = chatHandler(cluster.bind(graph), { authorize });
    const occupying = await handler(post({ id: "other", message: userMessage("m0", "First") }));
    await eventually(() => llm.calls.length).toBe(1);
    const queued = await handler(post({ id: "c1", message: userMessage("m1", "Second") }));
    expect((await TestChat.load(handler)).transcript).toEqual(["Second"]);
    await handler(post({}, "/c1/stop"));
    expect(await queued.text()).toContain('"type":"abort"');
    release();
    await occupying.text();
    expect(llm.calls).toHaveLength(1);
  });

  it("does not serve an EU chat from a replica outside the EU", async () => {
    const graph = createReactAgent({ name: "chat", llm: scriptedModel(["Hallo"]), llmRegion: "eu-west-1" });
    const checkpointer = new MemorySaver({ region: "eu-west-1" });
    const onError = vi.fn();
    const replicaIn = (region: string) =>
      chatHandler(new CompiledGraph(graph.plan, { checkpointer, region }), {
        authorize: () => ({ residency: "eu" }),
        onError,
      });
    const chat = await TestChat.load(replicaIn("eu-west-1"));
    await chat.sendMessage({ text: "a" });
    expect(chat.transcript).toEqual(["a", "Hallo"]);
    for (const route of ["messages", "stream"]) {
      const response = await replicaIn("us-east-1")(new Request(`${api}/c1/${route}`));
      expect(await response.json()).toMatchObject({
        error: { code: "ResidencyViolation", message: expect.not.stringContaining("us-east-1") },
      });
    }
    expect(onError).toHaveBeenCalledTimes(2);
  });

  it("passes uploads to the model and keeps them in the history", async () => {
    const { chat, llm, stored } = await setUp(["A cat"]);
    const url = "data:image/png;base64,AAEC";
    await chat.sendMessage({ text: "What?", files: [{ type: "file", mediaType: "image/png", url }] });
    expect(llm.calls[0]!.prompt[0]!.content[0]).toMatchObject({ mediaType: "image/png", data: { type: "data" } });
    expect(await stored()).toEqual([`${url} | What?`, "A cat"]);
  });

  it("withdraws the tokens of a model call that is retried", async () => {
    const error = Object.assign(new Error("overloaded"), { statusCode: 503, responseHeaders: { "retry-after": "0" } });
    const { chat } = await setUp([{ content: "A wrong and long start", breaksAfter: { chunks: 2, error } }, "Right"]);
    await chat.sendMessage({ text: "a" });
    expect(chat.transcript).toEqual(["a", "Right"]);
  });

  it("abandons a call whose approval request is ignored", async () => {
    const { chat, stored } = await setUp([[toolCall("look"), toolCall("pay")], "Fine"]);
    await chat.sendMessage({ text: "a" });
    await chat.sendMessage({ text: "b" });
    expect(await stored()).toEqual(["a", "tool-look: found | tool-pay: output-error", "b", "Fine"]);
  });

  it("answers a tool's own interrupt", async () => {
    const { chat } = await setUp([toolCall("ask"), "Good"]);
    await chat.sendMessage({ text: "a" });
    const { id } = chat.lastMessage!.parts.at(-1) as { id: string };
    await chat.sendMessage(undefined, { body: { resume: { [id]: "blue" } } });
    expect(chat.transcript).toEqual(["a", "tool-ask: blue | data-interrupt | Good"]);
  });

  it("leaves a tool's question for staff to staff", async () => {
    const { chat, handler, startReplica } = await setUp([toolCall("escalate"), "Good"], "in process", { maxWaitMs: 0 });
    await chat.sendMessage({ text: "a" });
    const customer = await TestChat.load(handler);
    expect(JSON.stringify([chat.messages, customer.messages])).not.toContain("Risky");
    const staff = await TestChat.load(startReplica({ authorize: () => ({ staff: true }) }));
    const { id } = staff.lastMessage!.parts.at(-1) as { id: string };
    await chat.sendMessage(undefined, { body: { resume: { [id]: "yes" } } });
    expect(chat.error?.message).toContain("staff");
    await staff.sendMessage(undefined, { body: { resume: { [id]: "no" } } });
    expect((await TestChat.load(handler)).transcript).toEqual(["a", "tool-escalate: no | Good"]);
  });

  it("takes the result of a tool without execute from the browser", async () => {
    const llm = scriptedModel([toolCall("locate", {}, "call-1"), "Nice"]);
    const tools = { locate: sdkTool({ description: "Runs in the browser.", inputSchema: z.object({}) }) };
    const handler = chatHandler(createAgentGraph(kind, { llm, tools, checkpointer: new MemorySaver() }), {
      authorize,
    });
    const chat = await TestChat.load(handler);
    await chat.sendMessage({ text: "a" });
    await chat.addToolOutput({ tool: "locate", toolCallId: "call-1", output: "Oslo" });
    await chat.sendMessage();
    expect((await TestChat.load(handler)).transcript).toEqual(["a", "tool-locate: Oslo | Nice"]);
  });

  it("asks for the approvals of a supervised agent", async () => {
    const { graph, pay } = await setUp([toolCall("pay"), "Settled"]);
    const llm = scriptedModel([toolCall("transfer_to_chat", { task: "Pay" }), "Done"]);
    const handler = chatHandler(
      createSupervisor({ name: "lead", llm, agents: [graph], checkpointer: new MemorySaver() }),
      { authorize },
    );
    const chat = await TestChat.load(handler);
    await chat.sendMessage({ text: "a" });
    expect((await TestChat.load(handler)).transcript).toEqual(chat.transcript);
    await chat.decide(true);
    await eventually(() => chat.transcript[1]).toMatch(/Settled.*tool-pay: output-available \| Done$/);
    expect(pay).toHaveBeenCalledOnce();
  });

  it.each([true, false])(
    "shows a sub-agent's progress, and completes its card after the decision %s",
    async (approved) => {
      const { graph, release } = await setUp([toolCall("pay"), "All done[pause] ."]);
      const llm = scriptedModel([toolCall("transfer_to_chat", { task: "Pay" }), "Done"]);
      const lead = createSupervisor({ name: "lead", llm, agents: [graph], checkpointer: new MemorySaver() });
      const chat = await TestChat.load(chatHandler(lead, { authorize, sendSubagents: true }));
      await chat.sendMessage({ text: "a" });
      expect(chat.transcript[1]).toContain('{"agent":"chat","text":"","tools":["pay"]}');
      void chat.decide(approved);
      const card = `tool-pay: ${approved ? "paid" : "output-denied"}`;
      await eventually(() => chat.transcript[1]).toBe(
        `tool-transfer_to_chat: {"agent":"chat","text":"All done","tools":[]} | ${card}`,
      );
      release();
      await eventually(() => chat.transcript[1]).toBe(`tool-transfer_to_chat: All done. | ${card} | Done`);
    },
  );

  it("streams an agent that is a subgraph node", async () => {
    const { graph, release } = await setUp([toolCall("look"), "It is in[pause]  there."]);
    const outer = new StateGraph(MessagesAnnotation).addNode("inner", graph as never).addEdge(START, "inner");
    const handler = chatHandler(outer.compile({ checkpointer: new MemorySaver() }), { authorize, sendSubagents: true });
    const chat = await TestChat.load(handler);
    const sent = chat.sendMessage({ text: "a" });
    await eventually(() => chat.transcript[1]).toBe("It is in");
    release();
    await sent;
    expect(chat.transcript).toEqual(["a", "tool-look: found | It is in there."]);
  });

  it("keeps error messages, and optionally reasoning, from the client", async () => {
    const onError = vi.fn();
    const script: Script = [[{ type: "reasoning", text: "secret" }, toolCall("crash")], new Error("secret")];
    const { handler } = await setUp(script, "in process", { sendReasoning: false, onError });
    const stream = await (await handler(post({ id: "c1", message: userMessage("m1", "a") }))).text();
    expect(stream).toMatch(/"tool-output-error".*"type":"error"/s);
    expect(stream + JSON.stringify((await TestChat.load(handler)).messages)).not.toContain("secret");
    expect(onError).toHaveBeenCalledOnce();
  });

  it.each([{}, { replayFinished: true }])(
    "delivers an answer that ended after the history was loaded: %j",
    async (options) => {
      const { chat, startReplica, release } = await setUp(["Half and[pause]  half"], "in process", options);
      const sent = chat.sendMessage({ text: "a" });
      await eventually(() => chat.transcript[1]).toBe("Half and");
      const reloaded = await TestChat.load((request) => startReplica()(request));
      release();
      await sent;
      await reloaded.resumeStream();
      await reloaded.resumeStream();
      expect(reloaded.transcript).toEqual(["a", "Half and half"]);
    },
  );

  it.each([
    [false, 403],
    [undefined, 403],
    [new Response(null, { status: 401 }), 400],
    [{ threadId: undefined }, 400],
    [{ thread: "t" }, 400],
  ])("denies every route if authorize returns %j", async (result, status) => {
    const { graph } = await setUp([]);
    const handler = chatHandler(new CompiledGraph(graph.plan, { checkpointer: new MemorySaver() }), {
      authorize: () => result as never,
    });
    const requests = [
      post({ id: "c1", message: userMessage("m1", "a") }),
      post({}, "/c1/stop"),
      new Request(`${api}/c1/stream`),
      new Request(`${api}/c1/messages`),
    ];
    for (const request of requests) expect((await handler(request)).status).toBe(status);
  });

  it("gives each owner a thread of their own", async () => {
    let user = "ada";
    const { chat, stored } = await setUp(["Hello"], "in process", {
      authorize: ({ chatId }) => ({ threadId: `${user}/${chatId}` }),
    });
    await chat.sendMessage({ text: "a" });
    expect(await stored()).toHaveLength(2);
    user = "bob";
    expect(await stored()).toEqual([]);
  });

  it.each([
    ["id", { id: "ada/c1" }],
    ["messages", { messages: [] }],
    ["message.role", { message: { ...userMessage("m1", "a"), role: "system" } }],
    ["message.parts", { message: userMessage("m1", "") }],
    [
      "message.parts[0].url",
      { message: { id: "m1", role: "user", parts: [{ type: "file", mediaType: "", url: "blob:x" }] } },
    ],
    ["body", { message: userMessage("m1", "a".repeat(1000)) }],
  ])("rejects an invalid %s", async (field, body) => {
    const { handler } = await setUp([], "in process", { bodyMaxBytes: 1000 });
    expect(await (await handler(post({ id: "c1", ...body }))).json()).toMatchObject({ error: { details: { field } } });
  });
});
