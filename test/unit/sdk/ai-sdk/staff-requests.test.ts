/** What later input does to a tool call that awaits approval. */

import { describe, expect, it, onTestFinished, vi } from "vitest";
import { z } from "zod";
import { Agent, Command, createReactAgent, createSupervisor, MemorySaver, tool } from "../../../../src/mod.ts";
import { type ChatHandlerOptions, chatHandler } from "../../../../src/sdk/ai-sdk/mod.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import {
  type Script,
  type ScriptedModel,
  scriptedModel,
  toolCall,
} from "../../../../src/testing/model/scripted-model.ts";
import { InProcessCluster } from "../../../integration/features/in-process-cluster.ts";
import { openDataApi } from "../../../support/data-api.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { inApp } from "../../../support/in-app.ts";
import { untilPause } from "../../../support/runs/until-pause.ts";
import { api, TestChat } from "./test-chat.ts";

const thread = { threadId: "c1" };
const eventually = <T>(read: () => T) => expect.poll(read, { timeout: 10_000, interval: 10 });

function createTools() {
  const common = { description: "A tool.", input: z.object({}) };
  const refund = vi.fn(
    (_input: unknown, { context }: { context: Record<string, unknown> }) => `refunded ${context.order}`,
  );
  const look = vi.fn(() => "found");
  const tools = [
    tool({ ...common, name: "refund", approver: "staff", execute: refund }),
    tool({ ...common, name: "credit", approver: "staff", approvalTimeoutMs: 3_600_000, execute: refund }),
    tool({ ...common, name: "ship", approver: "staff", execute: (_input, context) => context.waitForSignal("go") }),
    tool({ ...common, name: "pay", approval: true, execute: refund }),
    tool({ ...common, name: "look", execute: look }),
  ];
  return { tools, refund, look };
}

function toolResults(llm: ScriptedModel): string {
  return JSON.stringify(llm.calls.at(-1)!.prompt.filter(({ role }) => role === "tool"));
}

describe("new input to an agent", () => {
  async function setUp(script: Script, options: { interruptBefore?: string[] } = {}) {
    const { tools, refund } = createTools();
    const llm = scriptedModel(script, { by: "call" });
    const desk = new Agent(createReactAgent({ name: "desk", llm, tools, ...options }));
    const agent = (await inApp({ desk })).graphs.desk;
    return { agent, llm, refund };
  }

  it("keeps a staff request with its ID, its deadline and its context", async () => {
    const { agent, llm, refund } = await setUp([toolCall("credit"), "Not yet.", "Still not.", "Done."]);
    const first = await agent.invoke("Refund", { ...thread, context: { order: 8 } });
    await agent.invoke("News?", { ...thread, context: { order: 9 } });
    const { text, approvals, __interrupt__ } = await agent.invoke("And now?", { ...thread, context: { order: 10 } });
    expect([text, approvals]).toEqual(["Still not.", first.approvals]);
    expect(__interrupt__![0]!.wait!.untilMs! - first.__interrupt__![0]!.wait!.untilMs!).toBeLessThan(1_000);
    expect(toolResults(llm)).toContain("Not executed yet");
    await agent.invoke(new Command({ resume: { [approvals![0]!.id]: true } }), thread);
    expect(toolResults(llm)).toContain("refunded 8");
    expect(refund).toHaveBeenCalledOnce();
  });

  it("keeps two requests apart although the provider reuses their call ID", async () => {
    const { agent, llm, refund } = await setUp([
      toolCall("refund", {}, "call"),
      toolCall("refund", {}, "call"),
      "Done.",
    ]);
    await agent.invoke("Refund", { ...thread, context: { order: 8 } });
    const { approvals = [] } = await agent.invoke("This one too", { ...thread, context: { order: 9 } });
    await agent.invoke(new Command({ resume: Object.fromEntries(approvals.map(({ id }) => [id, true])) }), thread);
    expect(toolResults(llm)).toMatch(/refunded 9.*refunded 8/);
    expect(refund).toHaveBeenCalledTimes(2);
  });

  it.each([
    ["the user's own approval", "pay", {}, {}],
    ["a breakpoint", "look", { interruptBefore: ["tools"] }, {}],
    ["a staff approval, if it interrupts", "refund", {}, { whenBusy: "interrupt" }],
  ] as const)("tells the model that a call has not run after replacing %s", async (_, name, options, config) => {
    const { agent, llm } = await setUp([toolCall(name), "No."], options as never);
    await agent.invoke("Do it", thread);
    expect((await agent.invoke("Did you?", { ...thread, ...config })).approvals).toBeUndefined();
    expect(toolResults(llm)).toContain("not executed");
  });

  it.each(["another user", "a sub-agent", "a child run"])(
    "is rejected if it would discard the request of %s",
    async (who) => {
      const { tools, refund } = createTools();
      const script = [toolCall("refund"), "Refunded"];
      const clerk = createReactAgent({ name: "clerk", llm: scriptedModel(script), tools });
      const llm = scriptedModel([toolCall("transfer_to_clerk", { task: "Refund" }), "Done."]);
      const agents = [
        who === "a child run" ? { graph: clerk, description: "A clerk.", runAs: "child" as const } : clerk,
      ];
      const graph = who === "another user" ? clerk : createSupervisor({ name: "desk", llm, agents });
      const { agent } = (await inApp({ agent: new Agent(graph as typeof clerk), ...(graph !== clerk && { clerk }) }))
        .graphs;
      const { approvals } = await agent.invoke("Refund", thread);
      const later = agent.invoke("News?", { ...thread, ...(who === "another user" && { user: "bob" }) });
      await expect(later).rejects.toEqual(errorWith("ThreadBusy"));
      await agent.invoke(new Command({ resume: { [approvals![0]!.id]: true } }), thread);
      expect(refund).toHaveBeenCalledOnce();
    },
  );
});

describe.each(["in process", "on workers", "on peers"])("a chat %s", (where) => {
  async function setUp(script: Script, options: Partial<ChatHandlerOptions> = {}, subScript?: Script) {
    const { tools, refund, look } = createTools();
    const llm = scriptedModel(script, { by: "call" });
    const checkpointer = new MemorySaver();
    const local = subScript
      ? createSupervisor({
          name: "desk",
          llm,
          checkpointer,
          agents: [createReactAgent({ name: "clerk", llm: scriptedModel(subScript), tools })],
        })
      : createReactAgent({ name: "desk", llm, tools, checkpointer });
    const cluster = where === "in process" ? undefined : await InProcessCluster.start([local.plan]);
    // This also starts the service that releases held runs.
    const client = cluster?.asClient(local as never);
    const graph = ((where === "on workers" ? cluster?.bind(local as never) : client) ?? local) as typeof local;
    onTestFinished(async () => {
      await cluster?.[Symbol.asyncDispose]();
    });
    const serve = (access: object) => chatHandler(graph, { authorize: () => access, maxWaitMs: 0, ...options });
    const handler = serve({ user: "ann", context: { order: 8 } });
    const { saver } = await graph.openThread("c1");
    return {
      ...{ cluster, graph, handler, llm, look, refund, saver, serve },
      chat: await TestChat.load(handler),
      openDesk: () => TestChat.load(serve({ user: "sam", staff: true }), { reconnects: true }),
      stored: async () => (await TestChat.load(handler)).transcript,
      isInInbox: async () => (await openDataApi(saver).searchThreads({ inbox: true })).threads.length === 1,
    };
  }

  it("lets the customer talk while staff decides, and shows the outcome in the latest answer", async () => {
    const t = await setUp([toolCall("refund"), "Not yet.", "Done."]);
    await t.chat.sendMessage({ text: "Refund" });
    await t.chat.sendMessage({ text: "News?" });
    await t.handler(new Request(`${api}/c1/stop`, { method: "POST" }));
    expect(await t.stored()).toEqual(["Refund", "News?", "Not yet. | tool-refund: input-available"]);
    expect(await t.isInInbox()).toBe(true);
    const desk = await t.openDesk();
    await desk.decide(true);
    const expected = ["Refund", "News?", "Not yet. | tool-refund: refunded 8 | Done."];
    await eventually(() => desk.transcript).toEqual(expected);
    expect(await t.stored()).toEqual(expected);
  });

  it("lists a request that has moved only under its latest run", async () => {
    const t = await setUp([toolCall("refund"), "Not yet."]);
    await t.chat.sendMessage({ text: "Refund" });
    await t.chat.sendMessage({ text: "News?" });
    const { runs } = await openDataApi(t.saver).searchRuns({ statuses: ["interrupted"] });
    expect(runs.map(({ runId }) => runId)).toEqual([(await t.saver.head("c1"))!.runId]);
  });

  it.each(["messages", "messages?watch="])(
    "returns a request to the Inbox at GET %s, if nothing else has",
    async (route) => {
      const t = await setUp([toolCall("refund"), new Error("no credit"), "Done."]);
      await t.chat.sendMessage({ text: "Refund" });
      const input = { messages: [{ role: "user" as const, content: "News?" }] };
      await expect(t.graph.invoke(input, { ...thread, user: "ann" })).rejects.toThrow("no credit");
      expect(await t.isInInbox()).toBe(false);
      await Promise.all([1, 2, 3].map(() => t.handler(new Request(`${api}/c1/${route}`))));
      await eventually(t.isInInbox).toBe(true);
      expect(await t.saver.listRuns({ ...thread, limit: 9 })).toHaveLength(3);
      await (await t.openDesk()).decide(true);
      await eventually(t.stored).toEqual(["Refund", "News?", "tool-refund: refunded 8 | Done."]);
    },
  );

  it.each([false, true])("keeps a reconnecting page waiting for the outcome (sub-agent: %s)", async (isNested) => {
    const t = isNested
      ? await setUp([toolCall("transfer_to_clerk", { task: "Refund" }), "Done.", "Yes."], { maxWaitMs: 20 }, [
          toolCall("refund"),
          "Refunded",
        ])
      : await setUp([toolCall("refund"), "Not yet.", "Done."], { maxWaitMs: 20 });
    const page = await TestChat.load(t.handler, { reconnects: true });
    const responses = [page.sendMessage({ text: "Refund" })];
    await eventually(t.isInInbox).toBe(true);
    responses.push(page.sendMessage({ text: "News?" }));
    const statuses = async () => (await t.saver.listRuns({ limit: 9 })).map(({ state }) => state.status).sort();
    await eventually(statuses).toEqual(isNested ? ["interrupted", "queued"] : ["cancelled", "interrupted"]);
    await t.graph.invoke(new Command({ resume: true }), thread);
    await Promise.all(responses);
    expect(page.transcript).toEqual(
      isNested
        ? ["Refund", "tool-transfer_to_clerk: Refunded | Done.", "News?", "Yes."]
        : ["Refund", "tool-refund: input-available", "News?", "Not yet. | tool-refund: refunded 8 | Done."],
    );
  });

  it("holds a message behind a sub-agent's request, without repeating its work", async () => {
    const script = [toolCall("transfer_to_clerk", { task: "Refund" }), "Done.", "All good."];
    const t = await setUp(script, {}, [toolCall("look"), toolCall("refund"), "Refunded"]);
    await t.chat.sendMessage({ text: "Refund" });
    await t.chat.sendMessage({ text: "News?" });
    await t.chat.sendMessage({ text: "Hello?" });
    await eventually(t.isInInbox).toBe(true);
    const desk = await t.openDesk();
    const card = desk.messages[1]!.parts.at(-1) as { approval: { id: string } };
    await desk.addToolApprovalResponse({ id: card.approval.id, approved: true });
    await eventually(t.stored).toEqual([
      "Refund",
      "tool-transfer_to_clerk: Refunded | Done.",
      "News?",
      "Hello?",
      "All good.",
    ]);
    expect([t.look.mock.calls.length, t.refund.mock.calls.length]).toEqual([1, 1]);
  });

  it("holds another user's message, so that the call keeps its owner", async () => {
    const t = await setUp([toolCall("refund"), "Done.", "Hello Bob."]);
    await t.chat.sendMessage({ text: "Refund" });
    await (await TestChat.load(t.serve({ threadId: "c1", user: "bob", context: { order: 9 } }))).sendMessage({
      text: "Hi",
    });
    await t.graph.invoke(new Command({ resume: true }), thread);
    await eventually(t.stored).toEqual(["Refund", "tool-refund: refunded 8 | Done.", "Hi", "Hello Bob."]);
  });

  it("does not cut off a call that staff has approved", async () => {
    const t = await setUp([toolCall("ship"), "Shipped.", "Yes."]);
    await t.chat.sendMessage({ text: "Ship" });
    await untilPause(t.graph, new Command({ resume: true }), thread);
    await t.chat.sendMessage({ text: "News?" });
    await t.graph.signal("c1", "go", "sent");
    await eventually(t.stored).toEqual(["Ship", "tool-ship: sent | Shipped.", "News?", "Yes."]);
  });

  it.each([
    ["refund", { keepStaffApprovals: false }],
    ["pay", {}],
  ])("cancels a request for %s that a message replaces, with %j", async (name, options) => {
    const t = await setUp([toolCall(name), "No."], options);
    await t.chat.sendMessage({ text: "Do it" });
    const [asked] = await t.saver.listRuns({ limit: 1 });
    await t.chat.sendMessage({ text: "Did you?" });
    expect(await t.stored()).toEqual(["Do it", `tool-${name}: output-error`, "Did you?", "No."]);
    expect([await t.isInInbox(), toolResults(t.llm)]).toEqual([false, expect.stringContaining("not executed")]);
    if (!t.cluster) return;
    const runs = new RunsService(t.cluster.coordinator);
    onTestFinished(() => runs.close());
    expect((await runs.get(asked!.spec.runId)).status).toBe("cancelled");
    expect((await runs.data(undefined).searchRuns({ statuses: ["interrupted"] })).runs).toEqual([]);
  });
});
