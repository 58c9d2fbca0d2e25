/** What clients receive when a native graph retracts, repeats or overwrites messages. */

import { createRequire } from "node:module";
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from "vitest";
import { END, interrupt, MessagesAnnotation, Overwrite, START, StateGraph } from "../../../../src/mod.ts";
import { MessageEventBuilder } from "../../../../src/server/langgraph-api/streams/protocol-v2/message-event-builder.ts";
import { ReplayBuffer } from "../../../../src/storage/feed/replay-buffer.ts";
import { requirePackages } from "../../../support/tools.ts";
import { graphName, openStreamController, threadId as pageThreadId } from "../../scenarios/stock-clients.ts";
import {
  type Api,
  collect,
  isRunEnd,
  startCluster,
  subscribe,
  type TestCluster,
  userInput,
  type Wire,
} from "../test-cluster.ts";

const answer = (content: string, id: string = content) => ({ id, role: "assistant", content }) as const;

const retried = new StateGraph(MessagesAnnotation)
  .addNode("answer", (_state, { streamMessage }) => {
    streamMessage({ type: "text-delta", id: "a", delta: "Wrong" });
    streamMessage({ type: "text-delta", id: "b", delta: "Hello" });
    streamMessage({ type: "retract", id: "a", delta: "" });
    streamMessage({ type: "text-delta", id: "a", delta: "Right" });
    streamMessage({ type: "text-delta", id: "b", delta: " world" });
    return { messages: [answer("Right", "a"), answer("Hello world", "b")] };
  })
  .addEdge(START, "answer")
  .compile({ name: "retried" });

let questionGate: PromiseWithResolvers<void> | undefined;
const repeating = new StateGraph(MessagesAnnotation)
  .addNode("answer", async ({ messages }) => {
    await questionGate?.promise;
    if (messages.at(-1)?.content === "Ask") interrupt("Continue?");
    return { messages: [...messages, answer(`Answer ${messages.length}`)] };
  })
  .addEdge(START, "answer")
  .compile({ name: "repeating" });

const overwriting = new StateGraph(MessagesAnnotation)
  .addNode("summarize", () => ({ messages: new Overwrite([answer("Summary")]) }))
  .addEdge(START, "summarize")
  .compile({ name: "overwriting" });

const looping = new StateGraph(MessagesAnnotation)
  .addNode("answer", ({ messages }) => ({ messages: [answer(`Answer ${messages.length}`)] }))
  .addEdge(START, "answer")
  .addConditionalEdges("answer", ({ messages }) => (messages.length % 21 === 0 ? END : "answer"))
  .compile({ name: "looping" });

let gate = Promise.withResolvers<void>();
const parallel = new StateGraph(MessagesAnnotation)
  .addNode("slow", async (_state, { streamMessage }) => {
    gate = Promise.withResolvers();
    streamMessage({ type: "text-delta", id: "slow", delta: "Hello" });
    await gate.promise;
    streamMessage({ type: "text-delta", id: "slow", delta: " world" });
    return { messages: [answer("Hello world", "slow")] };
  })
  .addNode("fast", ({ messages }) => ({ messages: [...messages, answer("Fast")] }))
  .addEdge(START, "slow")
  .addEdge(START, "fast")
  .compile({ name: "parallel" });

const gated = new StateGraph(MessagesAnnotation)
  .addNode("answer", async ({ messages }, { streamMessage }) => {
    const id = `answer-${messages.length}`;
    gate = Promise.withResolvers();
    streamMessage({ type: "text-delta", id, delta: "Hello" });
    await gate.promise;
    streamMessage({ type: "text-delta", id, delta: " world" });
    return { messages: [answer("Hello world", id)] };
  })
  .addEdge(START, "answer")
  .compile({ name: "gated" });

const failing = new StateGraph(MessagesAnnotation)
  .addNode("answer", ({ messages }) => {
    if (JSON.stringify(messages.at(-1)).includes("Fail")) throw new Error("no answer");
    return { messages: [answer(`Answer ${messages.length}`)] };
  })
  .addEdge(START, "answer")
  .compile({ name: graphName });

const tokensOf = (events: Wire[]) =>
  events.filter(({ event }) => event === "messages").map(({ data }) => data[0].content);
const inputWithAnswer = { messages: [answer("Old"), { role: "user", content: "Hi" }] };
const input = userInput("Hi");
let cluster: TestCluster;
let api: Api;

beforeAll(async () => {
  cluster = await startCluster([retried, repeating, overwriting, looping, parallel, gated, failing]);
  api = cluster.replica();
});
afterAll(() => cluster.close());

it("ends a retracted v2 message, and continues the one beside it", async () => {
  const thread = api.client().threads.stream({ assistantId: "retried", fetch: api.fetch });
  try {
    await thread.run.start({ input });
    const texts: string[] = [];
    for await (const message of thread.messages) if (texts.push(await message.text) === 3) break;
    expect(texts).toEqual(["Wrong", "Hello world", "Right"]);
  } finally {
    await thread.close();
  }
});

it.each([
  ["an input", undefined],
  ["a resume", { resume: true }],
])("does not stream the earlier messages that a node returns after %s", async (_, command) => {
  const { runs, threads } = api.client();
  const { thread_id: id } = await threads.create();
  await runs.wait(id, "repeating", { input });
  if (command) await runs.wait(id, "repeating", { input: userInput("Ask") });
  const v1 = await collect(
    runs.stream(id, "repeating", { ...(command ? { command } : { input }), streamMode: "messages-tuple" }),
  );
  expect(tokensOf(v1)).toEqual(["Answer 3"]);
  const v2 = await collect(
    await subscribe(api, id),
    (event) => isRunEnd(event) && event.event_id.includes(v1[0].data.run_id),
  );
  expect(v2.flatMap(({ params }) => params.data.delta?.text ?? [])).toEqual(["Answer 1", "Answer 3"]);
});

it("converts the messages inside an overwrite", async () => {
  const { runs, threads } = api.client();
  const { thread_id: id } = await threads.create();
  const events = await collect(runs.stream(id, "overwriting", { input, streamMode: "updates" }));
  expect(events[1].data.summarize.messages).toMatchObject({ __overwrite__: [{ type: "ai", content: "Summary" }] });
  await threads.updateState(id, { values: { messages: { __overwrite__: input.messages } } });
  expect((await threads.getState(id)).values).toMatchObject(input);
});

it("does not send the conversation from the worker at every step of a token stream", async () => {
  const { runs, threads } = api.client();
  const { thread_id: id } = await threads.create();
  const historyBytes = 200_000;
  await runs.wait(id, "looping", { input: userInput("x".repeat(historyBytes)) });
  const append = vi.spyOn(ReplayBuffer.prototype, "append");
  onTestFinished(() => append.mockRestore());
  const events = await collect(runs.stream(id, "looping", { input, streamMode: "messages-tuple" }));
  expect(tokensOf(events)).toHaveLength(20);
  const eventBytes = append.mock.calls.reduce((total, [{ data }]) => total + data.length, 0);
  expect(eventBytes).toBeLessThan(historyBytes / 10);
});

it("does not stream the answers in a tenant's input", async () => {
  const { runs } = cluster
    .replica({ access: async () => ({ subject: "app", tenant: "acme", actions: ["run", "read"] }) })
    .client();
  const stream = runs.stream(null, "repeating", { input: inputWithAnswer, streamMode: "messages-tuple" });
  expect(tokensOf(await collect(stream))).toEqual(["Answer 2"]);
});

it("does not stream earlier messages when a run starts from an earlier checkpoint", async () => {
  const { runs, threads } = api.client();
  const { thread_id: id } = await threads.create();
  await runs.wait(id, "repeating", { input: inputWithAnswer });
  const { checkpoint } = (await threads.getHistory(id))[1]!;
  const stream = runs.stream(id, "repeating", { checkpoint, streamMode: "messages-tuple" });
  expect(tokensOf(await collect(stream))).toEqual(["Answer 2"]);
});

it("does not stream earlier messages when a resume was queued on a busy thread", async () => {
  const { runs, threads } = api.client();
  const { thread_id: id } = await threads.create();
  await runs.wait(id, "repeating", { input });
  questionGate = Promise.withResolvers();
  await runs.create(id, "repeating", { input: userInput("Ask") });
  const stream = runs.stream(id, "repeating", { command: { resume: true }, streamMode: "messages-tuple" });
  await stream.next();
  questionGate.resolve();
  expect(tokensOf(await collect(stream))).toEqual(["Answer 3"]);
});

it.each([
  ["messages", ["Hello", "Fast", "Hello world"]],
  ["messages-tuple", ["Hello", "Fast", " world"]],
] as const)("continues a message after a parallel task has finished, in the mode %s", async (streamMode, expected) => {
  const texts: string[] = [];
  const stream: AsyncIterable<Wire> = api
    .client()
    .runs.stream(null, "parallel", { input: inputWithAnswer, streamMode });
  for await (const { event, data } of stream) {
    if (event === "messages" || event === "messages/partial") texts.push(data[0].content);
    if (texts.includes("Fast")) gate.resolve();
  }
  expect(texts).toEqual(expected);
});

it("continues the v1 message beside a retracted one", async () => {
  const events = await collect(api.client().runs.stream(null, "retried", { input, streamMode: "messages" }));
  const texts = events.filter(({ event }) => event === "messages/partial").map(({ data }) => data[0].content);
  expect(texts).toEqual(["Wrong", "Hello", "Right", "Hello world"]);
});

it.each(["chat", "repeating"])("replays only the answer of an earlier run of %s", async (graph) => {
  const { runs, threads } = api.client();
  const { thread_id: id } = await threads.create();
  const live = await collect(runs.stream(id, graph, { input: inputWithAnswer, streamMode: "messages-tuple" }));
  await runs.wait(id, graph, { input });
  const replayed = await collect(cluster.replica().client().runs.joinStream(id, live[0].data.run_id));
  expect(tokensOf(replayed)).toEqual(tokensOf(live));
});

it("replays the end of the run that the current one was queued behind", async () => {
  const { runs, threads } = api.client();
  const { thread_id: id } = await threads.create();
  const hold = Promise.withResolvers<void>();
  questionGate = hold;
  const first = await runs.create(id, "repeating", { input });
  await runs.create(id, "parallel", { input });
  hold.resolve();
  await runs.join(id, first.run_id);
  const events = await collect(
    await subscribe(cluster.replica(), id),
    ({ params }) => params.data.delta?.text === "Hello",
  );
  gate.resolve();
  expect(events.filter(isRunEnd).map(({ event_id }) => event_id)).toEqual([`synth:${first.run_id}:end`]);
});

it.each(["@langchain/react", "@langchain/langgraph-sdk"])(
  "useStream of %s completes an answer although another run started while it was offline",
  async (name) => {
    const requireSdk = createRequire(createRequire(requirePackages("langgraph-clients")).resolve(name));
    const { runs, threads } = api.client();
    const { thread_id: threadId } = await threads.create();
    const outage = new AbortController();
    const restored = Promise.withResolvers<Api>();
    const unreliable: typeof fetch = async (...request) => {
      if (outage.signal.aborted) return await (await restored.promise).fetch(...request);
      const response = await api.fetch(...request);
      return new Response(response.body?.pipeThrough(new TransformStream(), { signal: outage.signal }), response);
    };
    const openTab = async (fetch: typeof unreliable) => {
      const { apiUrl } = runs as Wire;
      const client = new (requireSdk("@langchain/langgraph-sdk").Client)({
        apiUrl,
        apiKey: null,
        callerOptions: { fetch },
      });
      const { StreamController } = requireSdk("@langchain/langgraph-sdk/stream");
      const reconnects = { maxReconnectAttempts: 5, reconnectDelayMs: () => 0 };
      const controller = new StreamController({ assistantId: "gated", client, threadId, fetch, ...reconnects });
      onTestFinished(() => controller.dispose());
      await controller.hydrationPromise;
      const state = () => controller.rootStore.getSnapshot();
      const texts = expect.poll(() => state().messages.map(({ text }: Wire) => text), { timeout: 20_000 });
      return { ended: controller.submit(input), state, texts };
    };
    const first = await openTab(unreliable);
    await first.texts.toEqual(["Hi", "Hello"]);
    outage.abort(new TypeError("network error"));
    gate.resolve();
    await runs.join(threadId, (await runs.list(threadId))[0]!.run_id);
    const second = await openTab(api.fetch);
    await second.texts.toEqual(["Hi", "Hello world", "Hi", "Hello"]);
    restored.resolve(cluster.replica());
    await first.texts.toEqual(["Hi", "Hello world", "Hi", "Hello"]);
    expect(second.state().isLoading).toBe(true);
    gate.resolve();
    for (const { ended, state, texts } of [first, second]) {
      await ended;
      await texts.toEqual(["Hi", "Hello world", "Hi", "Hello world"]);
      await expect.poll(state).toMatchObject({ isLoading: false, error: undefined });
    }
  },
);

it.each([
  ["Fail", "Hi"],
  ["Hi", "Fail"],
])("a new page shows its own run's outcome, not that of the run before (%s, %s)", async (earlier, own) => {
  const { runs, threads } = api.client();
  await runs.wait(pageThreadId, graphName, { input: userInput(earlier), ifNotExists: "create", raiseError: false });
  const hasEnded = Promise.withResolvers<void>();
  const page = await openStreamController(async (url, init) => {
    if (String(url).endsWith("/events")) await hasEnded.promise;
    const response = await api.fetch(url, init);
    if (String(url).endsWith("/commands")) {
      const { result }: Wire = await response.clone().json();
      await runs.join(pageThreadId, result.run_id);
      hasEnded.resolve();
    }
    return response;
  });
  await page.submit(userInput(own));
  expect(page.rootStore.getSnapshot().error !== undefined).toBe(own === "Fail");
  await page.dispose();
  await threads.delete(pageThreadId);
});

it("does not repeat a whole v1 message if the connection breaks before its update", async () => {
  const { runs, threads } = api.client();
  const { thread_id: id } = await threads.create();
  const live = await collect(runs.stream(id, "repeating", { input, streamMode: ["messages-tuple", "updates"] }));
  const lastEventId = live.find(({ event }) => event === "messages").id;
  const rest = await collect(cluster.replica().client().runs.joinStream(id, live[0].data.run_id, { lastEventId }));
  expect(rest.map(({ event }) => event)).toEqual(["updates", "end"]);
});

it("completes a hosted graph's v2 message after a gap", () => {
  const builder = new MessageEventBuilder();
  const source = { key: "k", namespace: ["answer:1"] };
  const forward = (data: object) =>
    builder.forward({ ...source, method: "messages", data: { ...data, run_id: "call" } });
  const token = (text: string) =>
    forward({ event: "content-block-delta", index: 0, delta: { type: "text-delta", text } });
  const events = [...forward({ event: "message-start", id: "a" }), ...token("You ")];
  builder.pauseForwarded();
  const message = { type: "ai", id: "a", content: "You owe 120." };
  events.push(...token("120."), ...builder.encode(source, { type: "complete", id: "a", message, isStreamed: false }));
  const sent = events.map(({ data }): Wire => data);
  expect(sent.flatMap(({ delta }) => delta?.text ?? [])).toEqual(["You ", "owe 120."]);
  expect(sent.filter(({ event }) => !event.startsWith("content-"))).toMatchObject([
    { event: "message-start", run_id: "call" },
    { event: "message-finish", run_id: "call" },
  ]);
});
