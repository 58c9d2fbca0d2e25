/** The text of a cancelled run stays in its thread, whichever replica cancels it. */
import { FakeListChatModel } from "@langchain/core/utils/testing";
import * as langgraph from "@langchain/langgraph";
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { fromLangGraph } from "../../../../adapters/langgraph/mod.ts";
import { MessagesAnnotation, START, StateGraph } from "../../../../src/mod.ts";
import {
  type Api,
  collect,
  post,
  startCluster,
  subscribe,
  type TestCluster,
  userInput,
  type Wire,
} from "../test-cluster.ts";

let hangs = false;
const untilAborted = (signal: AbortSignal) => new Promise((_, reject) => signal.addEventListener("abort", reject));
const answer = (messages: readonly unknown[]) => ({
  messages: [{ role: "assistant", content: `Saw ${messages.length}` }],
});

const native = new StateGraph(MessagesAnnotation)
  .addNode("answer", async ({ messages }, { streamMessage, signal }) => {
    if (!hangs) return answer(messages);
    streamMessage({ type: "text-delta", id: "a", delta: "Wrong" });
    streamMessage({ type: "retract", id: "a", delta: "" });
    for (const delta of "Hi!") streamMessage({ type: "text-delta", id: "a", delta });
    await untilAborted(signal);
    return {};
  })
  .addEdge(START, "answer")
  .compile({ name: "native" });

const hosted = new langgraph.StateGraph(langgraph.MessagesAnnotation)
  .addNode("answer", async ({ messages }, config) => {
    if (!hangs) return answer(messages);
    await Promise.all([
      new FakeListChatModel({ responses: ["Hi!"] }).invoke(messages, config),
      untilAborted(config.signal!),
    ]);
    return {};
  })
  .addEdge(START, "answer")
  .compile();

const textsOf = (values: Wire) => values.messages.map(({ content }: Wire) => content);
let cluster: TestCluster;
let first: Api;
let second: Api;

beforeAll(async () => {
  cluster = await startCluster([native, fromLangGraph(hosted, { name: "hosted" })]);
  [first, second] = [cluster.replica(), cluster.replica()];
});
afterAll(() => cluster.close());

describe.each(["native", "hosted"])("a %s graph", (graph) => {
  async function startAnswer(protocol = "v1", api = first, earlier?: string): Promise<string> {
    const { runs, threads } = api.client();
    const { thread_id: id } = await threads.create();
    if (earlier) await runs.wait(id, graph, { input: userInput(earlier) });
    hangs = true;
    const input = userInput("Go");
    if (protocol === "v2")
      await api.request(
        `/threads/${id}/commands`,
        post({ id: 1, method: "run.start", params: { assistant_id: graph, input } }),
      );
    const events =
      protocol === "v2" ? await subscribe(api, id) : runs.stream(id, graph, { input, streamMode: "messages-tuple" });
    await collect(events, (event) => JSON.stringify(event).includes('!"'));
    hangs = false;
    return id;
  }

  async function stop(id: string, api = first): Promise<string> {
    const { runs } = api.client();
    await runs.cancel(id, (await runs.list(id))[0]!.run_id, true);
    return id;
  }

  it.each(["v1", "v2"])("keeps the text streamed with %s, for readers and the next run", async (protocol) => {
    const id = await stop(await startAnswer(protocol), second);
    const { runs, threads } = second.client();
    const stopped = { type: "ai", content: "Hi!", response_metadata: { stopped: true } };
    for (const view of [await threads.getState(id), await threads.get(id), (await threads.getHistory(id))[0]])
      expect(view?.values).toMatchObject({ messages: [{ content: "Go" }, stopped] });
    const output = await runs.wait(id, graph, { input: userInput("More") });
    expect(output).toMatchObject({ messages: [{}, stopped, { content: "More" }, { content: "Saw 3" }] });
  });

  it.each([
    ["interrupt", ["Go", "Hi!", "More", "Saw 3"]],
    ["rollback", ["More", "Saw 1"]],
  ] as const)("applies the strategy %s to the text", async (multitaskStrategy, expected) => {
    const output = await first
      .client()
      .runs.wait(await startAnswer(), graph, { input: userInput("More"), multitaskStrategy });
    expect(textsOf(output)).toEqual(expected);
  });

  it("replaces the text if the run is continued", async () => {
    const output = await first.client().runs.wait(await stop(await startAnswer()), graph, { input: null });
    expect(textsOf(output)).toEqual(["Go", "Saw 1"]);
  });

  it("keeps the text in a copy and through a state update", async () => {
    const { threads } = first.client();
    const { thread_id: id } = await threads.copy(await stop(await startAnswer()));
    await threads.updateState(id, { values: userInput("Note"), asNode: "answer" });
    expect(textsOf((await threads.getState(id)).values)).toEqual(["Go", "Hi!", "Note"]);
  });

  it("shows the text to a read that races the cancellation, and regenerates it as useStream does", async () => {
    const id = await startAnswer("v1", first, "Hello");
    const { runs, threads } = first.client();
    const [{ run_id }] = (await runs.list(id, { status: "running" })) as Wire;
    const [state] = await Promise.all([threads.getState(id), runs.cancel(id, run_id)]);
    expect(textsOf(state.values)).toEqual(["Hello", "Saw 1", "Go", "Hi!"]);
    const output = await runs.wait(id, graph, { input: null, checkpoint: state.parent_checkpoint! });
    expect(textsOf(output)).toEqual(["Hello", "Saw 1", "Go", "Saw 3"]);
  });

  it("discards the text on request", async () => {
    const api = cluster.replica({ keepStoppedText: false });
    const id = await stop(await startAnswer("v1", api), api);
    expect(textsOf((await api.client().threads.getState(id)).values)).toEqual(["Go"]);
  });
});
