/** The tokens that a node streams itself. */
import { expect, test } from "vitest";
import { MemorySaver, MessagesAnnotation, type NodeContext, START, StateGraph } from "../../../../src/mod.ts";
import { chatHandler } from "../../../../src/sdk/ai-sdk/mod.ts";

const token = (delta: string) => ({ type: "text-delta", id: "a", delta });

function failingOnce(toChunk: (text: string) => unknown, answer: string) {
  let failed: NodeContext | undefined;
  const node = (_state: unknown, context: NodeContext) => {
    failed?.streamMessage(token("late"));
    context.streamMessage(toChunk(failed ? answer : "You owe 12"));
    if (failed) return { messages: [{ id: "a", role: "assistant", content: answer } as const] };
    failed = context;
    throw new Error("The connection was reset");
  };
  return new StateGraph(MessagesAnnotation)
    .addNode("answer", node, { retryPolicy: { maxAttempts: 2, initialInterval: 1, jitter: false } })
    .addEdge(START, "answer")
    .compile({ checkpointer: new MemorySaver() });
}

test.each([
  ["retracts message chunks", token, [token("You owe 12"), { type: "retract", id: "a", delta: "" }, token("120")]],
  ["leaves other values alone", String, ["You owe 12", "120"]],
])("a node's retry %s", async (_, toChunk, expected) => {
  const stream = failingOnce(toChunk, "120").stream({ messages: [] }, { threadId: "t", streamMode: "messages" });
  const chunks: unknown[] = [];
  for await (const [chunk] of stream) chunks.push(chunk);
  expect(chunks).toEqual(expected);
});

test("a chat erases the failed attempt, and gets escaped characters unchanged", async () => {
  const answer = '"120"\n\\n \u{1f4b6} \ud83d';
  const body = JSON.stringify({ id: "c", message: { id: "m", role: "user", parts: [{ type: "text", text: "Hi" }] } });
  const response = await chatHandler(failingOnce(token, answer), { authorize: () => true })(
    new Request("http://localhost/chat", { method: "POST", headers: { "content-type": "application/json" }, body }),
  );
  const chunks = (await response.text()).match(/\{.*\}/g)!.map((line) => JSON.parse(line));
  const shown = chunks.flatMap(({ type, delta }) => (type === "reset-step" ? type : (delta ?? [])));
  expect(shown).toEqual(["You owe 12", "reset-step", answer]);
});
