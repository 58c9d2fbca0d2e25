/** What a page gets beyond the model's view: results, data parts and metadata. It must be the same after a reload. */
import { tool, type UIMessage } from "ai";
import { describe, expect, test, vi } from "vitest";
import { z } from "zod";
import { MemorySaver } from "../../../../src/mod.ts";
import { tool as ownTool } from "../../../../src/sdk/agent/tools/tool.ts";
import { type ChatHandlerOptions, chatHandler, toolContext } from "../../../../src/sdk/ai-sdk/mod.ts";
import { scriptedModel, toolCall } from "../../../../src/testing/mod.ts";
import { agentKinds, createAgentGraph } from "../../../support/agents/agent-kinds.ts";
import { invalidField } from "../../../support/error-matchers.ts";
import { until } from "../../../support/wait.ts";
import { TestChat } from "./test-chat.ts";

const inputSchema = z.object({});
const partsOf = ({ messages }: TestChat, prefix: string) =>
  messages.flatMap(({ parts }: UIMessage) => parts.filter(({ type }) => type.startsWith(prefix)));

describe.each(agentKinds)("a chat with a %s agent", (kind) => {
  async function open(tools: object, options: Partial<ChatHandlerOptions>, script = [toolCall("query"), "One row."]) {
    const llm = scriptedModel(script);
    const graph = createAgentGraph(kind, { llm, tools, checkpointer: new MemorySaver() });
    const load = (overrides = options) => TestChat.load(chatHandler(graph, { authorize: () => true, ...overrides }));
    return { llm, graph, load, chat: await load() };
  }

  const queryUntil = (finished: Promise<void>, needsApproval = false) => ({
    query: tool({
      inputSchema,
      needsApproval,
      async *execute() {
        yield { state: "loading" };
        await finished;
        yield { state: "complete" };
      },
      toModelOutput: () => ({ type: "text", value: "1 row" }),
    }),
  });

  test.each([false, true])("shows a tool's own results as they come (approval: %s)", async (needsApproval) => {
    const { promise, resolve } = Promise.withResolvers<void>();
    const { chat, llm, load } = await open(queryUntil(promise, needsApproval), { toolOutput: "result" });
    const sent = chat.sendMessage({ text: "Query" }).then(() => (needsApproval ? chat.decide(true) : undefined));
    await until(() => chat.transcript[1] === 'tool-query: {"state":"loading"}', { what: "the preliminary result" });
    resolve();
    await sent;
    await until(() => chat.transcript[1]!.endsWith("One row.") && chat.status === "ready", { what: "the answer" });
    for (const page of [chat, await load()])
      expect(partsOf(page, "tool-")).toMatchObject([{ state: "output-available", output: { state: "complete" } }]);
    expect(JSON.stringify(llm.calls.at(-1)!.prompt)).not.toContain("complete");
    expect((await load({})).transcript[1]).toBe("tool-query: 1 row | One row.");
  });

  test("keeps the result that the page has given to a tool without execute", async () => {
    const query = tool({
      inputSchema,
      outputSchema: z.string(),
      toModelOutput: () => ({ type: "text", value: "1 row" }),
    });
    const { chat, load } = await open({ query }, { toolOutput: "result" }, [toolCall("query", {}, "q"), "Good."]);
    await chat.sendMessage({ text: "Query" });
    await chat.addToolOutput({ tool: "query", toolCallId: "q", output: "Oslo" });
    await chat.sendMessage();
    expect((await load()).transcript[1]).toBe("tool-query: Oslo | Good.");
  });

  test("by default neither shows nor stores them", async () => {
    const { chat, graph } = await open(queryUntil(Promise.resolve()), {});
    await chat.sendMessage({ text: "Query" });
    expect(chat.transcript[1]).toBe("tool-query: 1 row | One row.");
    expect(JSON.stringify((await graph.getState({ threadId: "c1" }))!.values.messages)).not.toContain("complete");
  });

  test("keeps a data part with transient: false, and replaces it by its ID", async () => {
    let calls = 0;
    const execute = async (
      { stream, sleep }: Pick<ReturnType<typeof toolContext>, "stream" | "sleep">,
      call: number,
    ) => {
      stream({ type: "data-status", data: "busy" });
      stream({ type: "data-chart", id: "c", data: "empty", transient: false });
      stream({ type: "data-note", data: call, transient: false });
      await sleep(1);
      stream({ type: "data-chart", id: "c", data: call, transient: false });
      return ++calls;
    };
    const tools =
      kind === "durable"
        ? { query: tool({ inputSchema, execute: (_, options) => execute(toolContext(options), calls) }) }
        : [
            ownTool({
              name: "query",
              description: "Queries",
              input: inputSchema,
              execute: (_, context) => execute(context, calls),
            }),
          ];
    const { chat, load } = await open(tools, {}, [toolCall("query"), toolCall("query"), "Done."]);
    await chat.sendMessage({ text: "Query" });
    expect(partsOf(chat, "data-")).toMatchObject([
      { type: "data-chart", id: "c", data: 1 },
      { type: "data-note", data: 0 },
      { type: "data-note", data: 1 },
    ]);
    expect(partsOf(await load(), "data-")).toEqual(partsOf(chat, "data-"));
  });

  test("merges messageMetadata over an answer that pauses for an approval", async () => {
    let clock = 0;
    const messageMetadata: ChatHandlerOptions["messageMetadata"] = ({ part }) => {
      if (part.type === "start") return { startedAt: ++clock };
      if (part.type === "finish-step") return { last: { at: part.response.timestamp, model: part.response.modelId } };
      return { tokens: part.totalUsage.totalTokens, last: { reason: part.finishReason } };
    };
    const { chat, graph, llm, load } = await open(queryUntil(Promise.resolve(), true), { messageMetadata });
    await chat.sendMessage({ text: "Query" });
    expect((await load()).lastMessage!.metadata).toEqual(chat.lastMessage!.metadata);
    await chat.decide(true);
    await until(() => chat.transcript[1]!.endsWith("One row.") && chat.status === "ready", { what: "the answer" });
    const { usage, messages } = (await graph.getState({ threadId: "c1" }))!.values;
    const tokens = messages.reduce((sum, { stepDetails }) => sum + (stepDetails?.usage.totalTokens ?? 0), 0);
    expect(tokens).toBeGreaterThanOrEqual(usage.inputTokens + usage.outputTokens);
    const last = { at: expect.any(String), model: llm.modelId, reason: "stop" };
    expect(chat.lastMessage!.metadata).toEqual({ startedAt: 1, tokens, last });
    expect((await load()).lastMessage!.metadata).toEqual(chat.lastMessage!.metadata);
  });

  test("reports an error of messageMetadata, and still answers", async () => {
    const onError = vi.fn();
    const { chat } = await open({}, { onError, messageMetadata: () => JSON.parse("") }, ["Hello"]);
    await chat.sendMessage({ text: "Hi" });
    expect(chat.transcript).toEqual(["Hi", "Hello"]);
    expect(onError).toHaveBeenCalledWith(expect.any(SyntaxError));
  });

  test.each(["toolOutput", "messageMetadata"])("rejects an invalid %s", async (name) => {
    await expect(open({}, { [name]: "all" })).rejects.toEqual(invalidField(name));
  });
});
