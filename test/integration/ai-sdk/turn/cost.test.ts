/** What keeps a turn cheap: a busy worker merges its deltas, and its history is not stored again as a prompt. */
import { convertToModelMessages, type UIMessage } from "ai";
import { expect, it, onTestFinished, vi } from "vitest";
import { MemorySaver } from "../../../../src/mod.ts";
import { streamText } from "../../../../src/sdk/ai-sdk/turn/mod.ts";
import { until } from "../../../support/wait.ts";
import type { Wire } from "../../langgraph-api/test-cluster.ts";
import { mockModel, say } from "../durable/mock-model.ts";
import { armedFault, chunksOf, startApp, startCluster } from "./deploy-turn.ts";

vi.stubGlobal("AI_SDK_LOG_WARNINGS", false);

it.each([
  [0, ["One ", "two ", "three"]],
  [24, ["One ", "two three"]],
])("beside %i active runs, the page gets the deltas %j", async (others, deltas) => {
  const gate = Promise.withResolvers<void>();
  onTestFinished(() => gate.resolve());
  const wait = vi.fn(() => gate.promise);
  const model = mockModel([[say("One two three")]]);
  const { answer } = await startApp(
    ({ isIdle }: Wire, context) =>
      isIdle ? context.task("wait", () => wait()) : streamText({ model, prompt: "Hi" }).toUIMessageStreamResponse(),
    {},
    { slots: 32 },
  );
  for (let index = 0; index < others; index++) answer({ isIdle: true, index }).catch(() => undefined);
  await until(() => wait.mock.calls.length === others, { what: "the other runs" });
  expect((await chunksOf(answer({}))).flatMap(({ delta }) => delta ?? [])).toEqual(deltas);
});

const history: UIMessage[] = [..."abcde"].map((id, index) => ({
  id,
  role: index % 2 ? "assistant" : "user",
  parts: [{ type: "text", text: `The text of message ${id}. `.repeat(10) }],
}));

async function answerChat(model: Wire, messages: UIMessage[], onEnd: (event: Wire) => void): Promise<Response> {
  const result = streamText({ model, messages: await convertToModelMessages(messages) });
  return result.toUIMessageStreamResponse({ originalMessages: messages, onEnd });
}

it("writes no text of the input again with the prompt or the UI messages", async () => {
  const store = new MemorySaver();
  const putWrites = vi.spyOn(store, "putWrites");
  const body = ({ messages }: Wire) => answerChat(mockModel([[say("Hi")]]), messages, () => undefined);
  await chunksOf((await startApp(body, {}, { store })).answer({ messages: history }));
  const decode = (_key: string, value: unknown) =>
    value instanceof Uint8Array ? new TextDecoder().decode(value) : value;
  const written = JSON.stringify(putWrites.mock.calls, decode);
  expect(written).toContain("prompt of");
  expect(written).not.toContain("The text of message");
});

it("replays the first execution's messages, also if they look like references or the body changes its input", async () => {
  const fault = armedFault();
  let executions = 0;
  const model = mockModel(() => {
    if (executions === 1) fault.arm();
    return [say("Hi")];
  });
  const metadata = { "agentmatic.instance": "input", index: 0 };
  const saved: UIMessage[][] = [];
  const { answer } = await startCluster(({ messages }: Wire) => {
    messages.unshift({
      id: "note",
      role: "user",
      metadata,
      parts: [{ type: "text", text: `${++executions}`.repeat(99) }],
    });
    return answerChat(model, messages, (event) => saved.push(event.messages));
  }, fault);
  await chunksOf(answer({ messages: history }));
  expect([executions, model.requests[1].prompt]).toEqual([2, model.requests[0].prompt]);
  const note = { id: "note", role: "user", metadata, parts: [{ type: "text", text: "1".repeat(99) }] };
  expect(saved.map((messages) => messages.slice(0, -1))).toEqual([[note, ...history]]);
});
