/** The stream mode `events` names the model calls whose tokens a client must drop. */
import { FakeListChatModel } from "@langchain/core/utils/testing";
import { MessagesAnnotation, START, StateGraph } from "@langchain/langgraph";
import { afterAll, expect, it } from "vitest";
import { fromLangGraph } from "../../../adapters/langgraph/mod.ts";
import { collect, startCluster, userInput } from "./test-cluster.ts";

const model = new FakeListChatModel({ responses: ["Wrong", "Right"] });
const answer = async () => {
  const message = await model.invoke("Hi");
  if (message.text === "Wrong") throw new Error("Try again.");
  return { messages: [message] };
};
const retrying = new StateGraph(MessagesAnnotation)
  .addNode("answer", answer, { retryPolicy: { initialInterval: 1, jitter: false, logWarning: false } })
  .addNode("sibling", async () => ({ messages: [await new FakeListChatModel({ responses: ["Kept"] }).invoke("Hi")] }))
  .addEdge(START, "answer")
  .addEdge(START, "sibling");
const cluster = await startCluster([fromLangGraph(retrying, { name: "retrying" })]);
afterAll(() => cluster.close());

it.each(["events", "messages-tuple"] as const)("retracts a retried node's call, beside the mode %s", async (mode) => {
  const { runs } = cluster.replica().client();
  const events = await collect(runs.stream(null, "retrying", { input: userInput("Hi"), streamMode: ["events", mode] }));
  const shown = new Map<string, string>();
  for (const { event, name, run_id, data } of events.map(({ data }) => data)) {
    if (event === "on_chat_model_stream") shown.set(run_id, (shown.get(run_id) ?? "") + data.chunk.content);
    if (event === "on_custom_event" && name === "retract") shown.delete(run_id);
  }
  expect([...shown.values()].sort()).toEqual(["Kept", "Right"]);
  expect(events.filter(({ event }) => event === "metadata")).toHaveLength(2);
});
