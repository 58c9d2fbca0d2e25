// The store round trips between a chat message and its model call. docs/benchmarks.md explains each of them.
import { MessagesAnnotation, START, StateGraph } from "@langchain/langgraph";
import { expect, it, onTestFinished, vi } from "vitest";
import { langGraphFetch } from "../../../adapters/cluster/server/langgraph-fetch-handler.ts";
import { fromLangGraph } from "../../../adapters/langgraph/mod.ts";
import { Agent } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import { chatHandler } from "../../../src/sdk/ai-sdk/mod.ts";
import { RunsService } from "../../../src/server/runs-service/runs-service.ts";
import { scriptedModel } from "../../../src/testing/mod.ts";
import { InProcessCluster } from "../features/in-process-cluster.ts";
import { LockstepStore } from "./lockstep-store.ts";
import { post, userInput } from "./test-cluster.ts";

/** Measures the third turn, so that the thread exists and all modules are loaded. */
async function measureTurn(store: LockstepStore, model: ReturnType<typeof vi.fn>, send: () => Promise<Response>) {
  const turn = async () => expect(await (await send()).text()).toContain("Hello");
  await turn();
  await turn();
  return await store.listRoundTrips(turn, () => model.mock.calls.length === 3);
}

it("calls the model of a hosted graph after 10 round trips", async () => {
  const store = new LockstepStore();
  const { saver } = store;
  const model = vi.fn(() => ({ messages: [{ role: "assistant", content: "Hello" }] }));
  const builder = new StateGraph(MessagesAnnotation).addNode("model", () => model()).addEdge(START, "model");
  const graph = fromLangGraph(builder, { name: "chat" });
  await using cluster = await InProcessCluster.start([graph.plan], { workers: 1, saver: () => saver });
  const service = new RunsService(cluster.coordinator);
  onTestFinished(() => service.close());
  const { enforcer } = cluster.coordinator;
  const handler = langGraphFetch(
    { runs: service.api, ports: systemPorts, saver, enforcer },
    { access: "open", graphs: [graph] },
  );
  const body = {
    assistant_id: "chat",
    input: userInput("Hi"),
    stream_mode: ["messages-tuple", "values"],
    if_not_exists: "create",
  };
  const send = () => handler(new Request("http://localhost/threads/t/runs/stream", post(body)));
  const trips = await measureTurn(store, model, send);
  expect(trips, trips.join("\n")).toHaveLength(10);
});

it("calls the model of a native chat after 6 round trips", async () => {
  const store = new LockstepStore();
  const model = vi.fn(() => "Hello");
  const agent = Agent.builder("chat").llm(scriptedModel(model)).build();
  await using cluster = await InProcessCluster.start([agent.graph.plan], { workers: 1, saver: () => store.saver });
  const handler = chatHandler(cluster.bind(agent.graph), { authorize: () => true });
  const send = async () => {
    const messages = [{ id: crypto.randomUUID(), role: "user", parts: [{ type: "text", text: "Hi" }] }];
    return await handler(new Request("http://localhost/chat", post({ id: "t", trigger: "submit-message", messages })));
  };
  const trips = await measureTurn(store, model, send);
  expect(trips, trips.join("\n")).toHaveLength(6);
});
