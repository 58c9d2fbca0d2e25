import type { AIMessageChunk } from "@langchain/core/messages";
import { FakeListChatModel } from "@langchain/core/utils/testing";
import { MessagesAnnotation, START, StateGraph } from "@langchain/langgraph";
import { expect, it } from "vitest";
import { fromLangGraph, type LangGraphGraph } from "../../../../adapters/langgraph/mod.ts";
import { MemorySaver } from "../../../../src/mod.ts";

function createRetryingGraph(): LangGraphGraph {
  const model = new FakeListChatModel({ responses: ["Wrong", "Right"] });
  const answer = async () => {
    const message = await model.invoke("Hi");
    if (message.text === "Wrong") throw new Error("Try again.");
    return { messages: [message] };
  };
  const builder = new StateGraph(MessagesAnnotation)
    .addNode("answer", answer, { retryPolicy: { initialInterval: 1, jitter: false, logWarning: false } })
    .addEdge(START, "answer");
  return fromLangGraph(builder, { checkpointer: new MemorySaver() });
}

it.each(["v1", "v2"] as const)("streamEvents %s withdraws the tokens of a node that is retried", async (version) => {
  const graph = createRetryingGraph();
  const shown = new Map<string, string>();
  const withdrawn: unknown[] = [];
  for await (const { event, run_id, data } of graph.streamEvents({ messages: [] }, { version, threadId: "t" })) {
    if (event !== "on_chat_model_stream" && event !== "on_llm_stream") continue;
    const chunk: AIMessageChunk = data.chunk.message ?? data.chunk;
    if (chunk.response_metadata?.retracted) {
      withdrawn.push(shown.get(run_id));
      shown.delete(run_id);
    } else shown.set(run_id, (shown.get(run_id) ?? "") + chunk.text);
  }
  expect({ withdrawn, shown: [...shown.values()] }).toEqual({ withdrawn: ["Wrong"], shown: ["Right"] });
});

it("streamEvents v3 reports the abandoned message as aborted", async () => {
  const events: { event: string; code?: string; run_id: string }[] = [];
  const stream = await createRetryingGraph().streamEvents({ messages: [] }, { version: "v3", threadId: "t" });
  for await (const { method, params } of stream) if (method === "messages") events.push(params.data as never);
  expect(events.filter(({ event }) => event === "message-start" || event === "error")).toMatchObject([
    { event: "message-start" },
    { event: "error", code: "aborted", run_id: events[0]!.run_id },
    { event: "message-start" },
  ]);
});
