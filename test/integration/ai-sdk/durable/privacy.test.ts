/** Users, call options and approvals, mostly behind the AI SDK's own route helper, which passes neither a user nor a thread. */
import { createAgentUIStreamResponse, ToolLoopAgent, tool } from "ai";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { z } from "zod";
import {
  Annotation,
  Command,
  CompiledGraph,
  createReactAgent,
  entrypoint,
  MemorySaver,
  tool as ownTool,
  START,
  StateGraph,
} from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { chatHandler, type DurableOptions, durable, toolContext } from "../../../../src/sdk/ai-sdk/mod.ts";
import { threadState } from "../../../../src/server/runs-service/response-views.ts";
import { erase } from "../../../../src/storage/retention/erasure/erasure.ts";
import { exportPersonalData } from "../../../../src/storage/retention/personal-export/personal-export.ts";
import { scriptedModel, toolCall } from "../../../../src/testing/mod.ts";
import { agentKinds, createAgentGraph } from "../../../support/agents/agent-kinds.ts";
import { collect } from "../../../support/collect.ts";
import { openDataApi } from "../../../support/data-api.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { inApp } from "../../../support/in-app.ts";
import { TestChat } from "../../../unit/sdk/ai-sdk/test-chat.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";

/** The message "TOOL TEXT" calls that tool, and the answer repeats its result. */
const createModel = () =>
  scriptedModel(({ prompt }: Wire) => {
    const { text, output } = prompt.at(-1).content.at(-1);
    return output ? String(output.value ?? output.type) : toolCall(text.split(" ")[0], { text });
  });
const inputSchema = z.object({ text: z.string() });
const memoryTools: Record<string, (text: string, context: Wire) => Promise<string>> = {
  remember: async (text, { store }) => await store.put(["facts"], text, { text }).then(() => "kept"),
  recall: async (_, { store }) => (await store.search(["facts"])).map(({ key }: Wire) => key).join() || "nothing",
};
const sdkMemoryTools = Object.fromEntries(
  Object.entries(memoryTools).map(([name, run]) => [
    name,
    tool({ inputSchema, execute: ({ text }, options) => run(text, toolContext(options)) }),
  ]),
);

function open(options: Partial<DurableOptions<Wire>> = { memoryScope: "user" }) {
  const [refund, seenOptions, checkpointer] = [vi.fn(() => "refunded"), [] as unknown[], new MemorySaver()];
  const plain = new ToolLoopAgent({
    model: createModel(),
    tools: { ...sdkMemoryTools, refund: tool({ inputSchema, execute: refund, needsApproval: true }) },
    callOptionsSchema: z.any(),
    prepareCall(call) {
      seenOptions.push(call.options);
      // Headers are not stored, so a replay calls this again.
      return { ...call, headers: {} };
    },
  });
  const agent: Wire = durable(plain, { name: "notes", checkpointer, ...options });
  const ask = async (prompt: string, more = {}) => (await agent.generate({ prompt, ...more })).text;
  const readInbox = async () => (await openDataApi(checkpointer).searchThreads({ statuses: ["interrupted"] })).threads;
  return { agent, ask, refund, seenOptions, checkpointer, readInbox };
}

async function post(agent: Wire, uiMessages: Wire[], options?: unknown): Promise<Wire[]> {
  const messages: Wire[] = [];
  const onEnd = (event: Wire) => void messages.push(...event.messages);
  await (await createAgentUIStreamResponse({ agent, uiMessages, options, onEnd, generateMessageId: () => "a" })).text();
  return messages;
}

const question = (text: string) => [{ id: "q", role: "user", parts: [{ type: "text", text }] }];
const exportText = async (saver: MemorySaver) =>
  JSON.stringify(await collect(exportPersonalData(saver, { user: "ada" })));

test.each(agentKinds)(
  "a chat with a %s agent keeps a user's memories and keys private, and erasure finds them",
  async (kind) => {
    const own = Object.entries(memoryTools).map(([name, run]) =>
      ownTool({ name, description: name, input: inputSchema, execute: ({ text }, context) => run(text, context) }),
    );
    const checkpointer = new MemorySaver();
    const tools = kind === "builder" ? own : sdkMemoryTools;
    const graph = createAgentGraph(kind, { llm: createModel(), tools, checkpointer, memoryScope: "user" });
    const say = async (user: string, text: string) => {
      const authorize = () => ({ threadId: user, user, context: { options: { apiKey: "hunter2" } } });
      const chat = await TestChat.load(chatHandler(graph, { authorize }));
      await chat.sendMessage({ text });
      return chat.transcript.at(-1);
    };
    await say("ada", "remember 4711");
    expect([await say("bob", "recall"), await say("ada", "recall")]).toEqual([
      "tool-recall: nothing | nothing",
      expect.stringContaining("4711"),
    ]);
    expect(await exportText(checkpointer)).toSatisfy(
      (text: string) => text.includes("4711") && !text.includes("hunter2"),
    );
    expect(JSON.stringify(await collect(graph.getStateHistory({ threadId: "ada" })))).not.toContain("hunter2");
    await erase(checkpointer, { user: "ada" });
    expect(await say("ada", "recall")).toBe("tool-recall: nothing | nothing");
  },
);

describe("a call's user", () => {
  test("can come from its options", async () => {
    const { agent, checkpointer } = open({ memoryScope: "user", user: ({ id }) => id });
    const say = async (id: string, text: string) => JSON.stringify(await post(agent, question(text), { id }));
    await say("ada", "remember 4711");
    expect(await say("bob", "recall")).not.toContain("4711");
    expect(await say("ada", "recall")).toContain("4711");
    expect((await erase(checkpointer, { user: "ada" })).threads).toBe(2);
    expect(() => open({ user: "ada" as never })).toThrow(invalidField("user"));
  });

  test.each([
    ["the agent declares the scope", { memoryScope: "user" }, {}, /user option of durable/],
    ["the call has options", {}, { options: {} }, /user option of durable/],
    ["neither applies", {}, {}, /^kept$/],
    ["the call asks for shared memory", { memoryScope: "user" }, { memoryScope: "tenant" }, /^kept$/],
  ] as const)("decides about a private memory if %s", async (_when, settings, call, expected) => {
    vi.stubEnv("AGENTMATIC_MEMORY_SCOPE", "user");
    onTestFinished(() => void vi.stubEnv("AGENTMATIC_MEMORY_SCOPE", undefined));
    expect(await open(settings).ask("remember this", call)).toMatch(expected);
  });

  test.each([{ user: "bob" }, { user: "ada", tenant: "south" }, {}, { user: "ada", options: 2 }])(
    "is checked, with its options, when %j repeats a runId",
    async (other) => {
      const { ask } = open();
      await ask("remember 4711", { user: "ada" });
      const call = { user: "ada", runId: "digest" };
      expect([await ask("recall", call), await ask("recall", call)]).toEqual(["remember 4711", "remember 4711"]);
      const repeated = ask("recall", { ...other, runId: "digest" });
      await expect(repeated).rejects.toEqual(errorWith("AlreadyExists"));
    },
  );
});

test("a call's options are in no state or export, and outlast an answer with another context", async () => {
  const { agent, ask, checkpointer, seenOptions } = open();
  const options = { apiKey: "hunter2", since: new Date(0) };
  await ask("refund", { user: "ada", threadId: "t", options });
  await agent.graph.invoke(new Command({ resume: true }), { threadId: "t", context: { desk: 7 } });
  expect(seenOptions).toEqual([options, options]);
  expect(JSON.stringify(await collect(agent.graph.getStateHistory({ threadId: "t" })))).not.toContain("hunter2");
  // As release 0.4 stored them.
  await agent.graph.invoke(
    { call: { mode: "generate", parameters: { prompt: "recall", options } } },
    { user: "ada", threadId: "u" },
  );
  expect(await exportText(checkpointer)).not.toContain("hunter2");
});

describe("the options of a paused call", () => {
  const [options, thread] = [{ apiKey: "hunter2" }, { threadId: "t" }];
  const approve = new Command({ resume: true });

  test("outlast an answer with another context if a chat has passed them", async () => {
    const { agent, seenOptions } = open();
    await agent.graph.invoke({ messages: { role: "user", content: "refund" } }, { ...thread, context: { options } });
    await agent.graph.invoke(approve, { ...thread, context: { desk: 7 } });
    expect(seenOptions).toEqual([options, options]);
  });

  test("outlast a state update", async () => {
    const { agent, ask, seenOptions, refund } = open();
    await ask("refund", { ...thread, options });
    await agent.graph.invoke(approve, { ...thread, interruptBefore: ["agent"] });
    const { values } = await agent.graph.getState(thread);
    await agent.graph.updateState(thread, { call: values.call }, "tools");
    await agent.graph.invoke(null, { ...thread, interruptBefore: [] });
    expect([seenOptions, refund.mock.calls.length]).toEqual([[options, options], 1]);
  });

  test.each([
    ["its input", ({ source }: Wire) => source === "input"],
    ["its first step", ({ values }: Wire) => values.progress],
  ])("are its own when %s is replayed after a later call", async (_what, isWanted) => {
    const { agent, ask, seenOptions } = open();
    await ask("recall", { ...thread, options });
    const { config } = (await collect<Wire>(agent.graph.getStateHistory(thread))).find(isWanted);
    await ask("recall", { ...thread, options: { apiKey: "later" } });
    await agent.graph.invoke(null, config);
    expect(seenOptions.at(-1)).toEqual(options);
  });

  test("cannot be borrowed by a call on another thread", async () => {
    const { agent, ask, seenOptions } = open();
    await ask("refund", { ...thread, runId: "r", options });
    const call = { mode: "generate", parameters: { prompt: "recall" }, optionsIn: "call", optionsRunId: "r" };
    await expect(agent.graph.invoke({ call }, { threadId: "u" })).rejects.toMatchObject({
      cause: errorWith("FailedPrecondition", { field: "options" }),
    });
    expect(seenOptions).toEqual([options]);
  });

  test.each(["a subgraph", "release 0.4"])("are in no view of the state that %s has stored", async (writer) => {
    const { agent, seenOptions } = open({ checkpointer: undefined as never });
    const checkpointer = new MemorySaver();
    const graph: Wire =
      writer === "a subgraph"
        ? new StateGraph({ call: Annotation() })
            .addNode("inner", agent.graph)
            .addEdge(START, "inner")
            .compile({ checkpointer })
        : new CompiledGraph(agent.graph.plan, { checkpointer });
    const views: unknown[] = [];
    for (const prompt of ["recall", "refund"]) {
      await graph.invoke({ call: { mode: "generate", parameters: { prompt, options } } }, thread);
      views.push(await graph.getState(thread, { subgraphs: true }));
    }
    for (const ns of ["", ...(await checkpointer.namespaces({ ...thread, afterSeq: 0, after: "", limit: 9 }))])
      for await (const snapshot of graph.getStateHistory({ configurable: { thread_id: "t", checkpoint_ns: ns } }))
        views.push(snapshot, threadState((await checkpointer.get("t", ns, snapshot.checkpointId))!, true));
    expect(seenOptions).toEqual([options, options]);
    for (const channel of ["request", "next"]) expect(JSON.stringify(views)).toContain(`"${channel}":{"mode"`);
    expect(JSON.stringify(views)).not.toContain("hunter2");
  });
});

test("a call's options are not in the context of its tools, sub-agents or child runs", async () => {
  const contextSchema = z.strictObject({ desk: z.number() });
  const helper = createReactAgent({ name: "helper", llm: scriptedModel(["Helped."]), context: contextSchema });
  const child = entrypoint("child", async (_: number, { context }) => context);
  const seen: unknown[] = [];
  const execute = async (_input: unknown, call: Wire) => {
    const context = toolContext(call);
    await helper.invoke({ messages: { role: "user", content: "Help" } });
    seen.push(context.context, await context.runChild(child, 1));
    return "done";
  };
  const plain = new ToolLoopAgent({ model: createModel(), tools: { delegate: tool({ inputSchema, execute }) } });
  const agent: Wire = (await inApp({ desk: durable(plain, { name: "desk" }), child })).graphs.desk;
  const { text } = await agent.generate({ prompt: "delegate", options: { apiKey: "hunter2" }, context: { desk: 7 } });
  expect([text, seen]).toEqual(["done", [{ desk: 7 }, { desk: 7 }]]);
});

describe("an approval of a call without a thread", () => {
  const decide = (messages: Wire[], approved: boolean) => {
    const answered = structuredClone(messages);
    const part = answered.at(-1).parts.find(({ approval }: Wire) => approval);
    Object.assign(part, { state: "approval-responded", approval: { ...part.approval, approved } });
    return answered;
  };

  test.each([true, false])(
    "leaves the Inbox when the page answers %s, and cannot be answered again",
    async (approved) => {
      const { agent, refund, readInbox } = open();
      const asked = await post(agent, question("refund"));
      expect(await readInbox()).toHaveLength(1);
      await post(agent, decide(asked, approved));
      expect(await readInbox()).toEqual([]);
      await expect(post(agent, decide(asked, true))).rejects.toEqual(errorWith("Conflict"));
      expect(refund).toHaveBeenCalledTimes(approved ? 1 : 0);
    },
  );

  test("is refused from the page once the Inbox has answered", async () => {
    const { agent, refund, readInbox } = open();
    const asked = await post(agent, question("refund"));
    await agent.graph.invoke(new Command({ resume: true }), { threadId: (await readInbox())[0]!.threadId });
    await expect(post(agent, decide(asked, true))).rejects.toEqual(errorWith("Conflict"));
    expect(refund).toHaveBeenCalledOnce();
  });

  test("is closed by calls that have a runId, which can be repeated", async () => {
    const { agent, refund, readInbox } = open();
    const messages = [{ role: "user", content: "refund" }];
    const { responseMessages, content } = await agent.generate({ messages, runId: "ask" });
    const answer = { type: "tool-approval-response", approvalId: content.at(-1).approvalId, approved: true };
    const call = { messages: [...messages, ...responseMessages, { role: "tool", content: [answer] }], runId: "answer" };
    for (const _ of [1, 2]) expect((await agent.generate(call)).text).toBe("refunded");
    expect([await readInbox(), refund.mock.calls.length]).toEqual([[], 1]);
  });
});

test("concurrent calls cause no warning", async () => {
  const log = vi.fn();
  const { agent } = open({ ports: { ...systemPorts, logger: { log } } });
  await Promise.all(Array.from({ length: 20 }, async () => await (await agent.stream({ prompt: "recall" })).text));
  expect(log.mock.calls.filter(([level]) => level === "warn")).toEqual([]);
});

test("a tool's error enters the conversation without the parameters of its query", async () => {
  const execute = (): Promise<string> => Promise.reject(new Error("Failed query: insert\nparams: argon-of-ada"));
  const plain = new ToolLoopAgent({ model: createModel(), tools: { save: tool({ inputSchema, execute }) } });
  const agent: Wire = durable(plain, { name: "saver", checkpointer: new MemorySaver() });
  const { text } = await agent.generate({ prompt: "save it" });
  expect(text).toMatch(/Failed query: insert\nparams: \[values omitted\]$/);
});
