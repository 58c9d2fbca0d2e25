/** Each stock client is disconnected after every new event and reconnects to the next replica. */
// @isolate It shortens the LangGraph SDK's reconnection delay, which has no option in protocol v1.
import type { CallbackManagerForLLMRun } from "@langchain/core/callbacks/manager";
import { AIMessageChunk, type BaseMessage } from "@langchain/core/messages";
import { ChatGenerationChunk } from "@langchain/core/outputs";
import { FakeListChatModel } from "@langchain/core/utils/testing";
import { MessagesAnnotation, START, StateGraph } from "@langchain/langgraph";
import { Client } from "@langchain/langgraph-sdk";
import { describe, expect, it, onTestFinished, vi } from "vitest";
import { ClusterConfig, langGraphFetch } from "../../../adapters/cluster/mod.ts";
import { type FromLangGraphOptions, fromLangGraph } from "../../../adapters/langgraph/mod.ts";
import {
  Agent,
  AgentmaticError,
  CompiledGraph,
  createReactAgent,
  MemorySaver,
  type TextUpdate,
} from "../../../src/mod.ts";
import { stoppedNote } from "../../../src/run/events/message-chunk-type.ts";
import { requestCancel } from "../../../src/run/lifecycle/state-transitions.ts";
import { updateRunRecord } from "../../../src/run/store/update-run-record.ts";
import { chatHandler } from "../../../src/sdk/ai-sdk/mod.ts";
import { RecordStore } from "../../../src/server/langgraph-api/record-store.ts";
import { MemoryStore } from "../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { scriptedModel } from "../../../src/testing/mod.ts";
import { TestChat } from "../../unit/sdk/ai-sdk/test-chat.ts";
import { collect, userInput, type Wire } from "../langgraph-api/test-cluster.ts";
import { startWorker } from "./loopback.ts";
import { answersIn, clientOptions, graphName, type OpenChat, stockClients, threadId } from "./stock-clients.ts";

type Fault = "no fault" | "a model retry" | "a node retry" | "a lost worker";
type Engine = "native" | "hosted";
type Scene = Awaited<ReturnType<typeof setUp>>;

const faults: readonly Fault[] = ["no fault", "a model retry", "a lost worker"];
const hostedFaults: readonly Fault[] = [...faults, "a node retry"];
const eventually = <T>(read: () => T) => expect.poll(read, { timeout: 20_000, interval: 10 });

const realSetTimeout = setTimeout;
vi.stubGlobal("setTimeout", (run: () => void, ms = 0) =>
  realSetTimeout(run, ms >= 1_000 && /streamWithRetry/.test(new Error().stack!) && !Number.isInteger(ms) ? 0 : ms),
);

/** A model whose words and failures the test supplies. */
class Speaker {
  readonly calls: ReadableStreamDefaultController<string>[] = [];
  /** Makes a hosted node throw once, after its model has answered. */
  failsAfterCall = false;
  hostedPrompt: string[] = [];

  open(): ReadableStream<string> {
    return new ReadableStream({ start: (controller) => void this.calls.push(controller) });
  }

  failNode(): void {
    this.failsAfterCall = true;
    this.calls.at(-1)!.close();
  }

  async say(call: number, ...words: string[]): Promise<void> {
    await eventually(() => this.calls.length).toBe(call);
    for (const word of words) this.calls.at(-1)!.enqueue(word);
  }
}

function nativeGraph(speaker: Speaker) {
  const llm = scriptedModel([]);
  const usage = { inputTokens: {}, outputTokens: {} };
  const toParts: Transformer = {
    start: (parts) => parts.enqueue({ type: "text-start", id: "t" }),
    transform: (delta, parts) => parts.enqueue({ type: "text-delta", id: "t", delta }),
    flush: (parts) => parts.enqueue({ type: "finish", finishReason: { unified: "stop" }, usage }),
  };
  llm.doStream = async () => ({ stream: speaker.open().pipeThrough(new TransformStream(toParts)) });
  return createReactAgent({ name: graphName, llm });
}

function hostedGraph(speaker: Speaker, options: FromLangGraphOptions = {}) {
  class Model extends FakeListChatModel {
    override async *_streamResponseChunks(messages: BaseMessage[], _options: unknown, run?: CallbackManagerForLLMRun) {
      speaker.hostedPrompt = messages.map(({ text }) => text);
      for await (const text of speaker.open()) {
        const chunk = new ChatGenerationChunk({ text, message: new AIMessageChunk(text) });
        yield chunk;
        await run?.handleLLMNewToken(text, undefined, undefined, undefined, undefined, { chunk });
      }
    }
  }
  const retryPolicy = { initialInterval: 1, jitter: false, logWarning: false };
  const answer = async ({ messages }: typeof MessagesAnnotation.State) => {
    const message = await new Model({ responses: [] }).invoke(messages);
    if (!speaker.failsAfterCall) return { messages: [message] };
    speaker.failsAfterCall = false;
    throw new Error("invalid answer");
  };
  const graph = new StateGraph(MessagesAnnotation).addNode("answer", answer, { retryPolicy }).addEdge(START, "answer");
  return fromLangGraph(graph.compile(), { name: graphName, ...options });
}

async function setUp(engine: Engine) {
  const speaker = new Speaker();
  const native = nativeGraph(speaker);
  const graphs = [engine === "native" ? native : hostedGraph(speaker)];
  const store = new MemoryStore();
  const workers = await Promise.all([1, 2].map(() => startWorker({ graphs, store: new MemorySaver({ store }) })));
  const replicas: ReturnType<typeof addReplica>[] = [];
  function addReplica() {
    const checkpointer = new MemorySaver({ store });
    const cluster = new ClusterConfig({
      topology: "coordinator-worker",
      workers: workers.map(({ address }) => address),
    });
    onTestFinished(() => cluster.close({ drainMs: 0 }));
    const coordinator = cluster.coordinator(checkpointer);
    const agent = new Agent(new CompiledGraph(native.plan, { checkpointer, cluster }) as typeof native);
    const chat = chatHandler(agent, { authorize: () => true });
    const api = langGraphFetch(coordinator, { access: "open", graphs, basePath: "/langgraph" });
    const handle = (request: Request) => (request.url.includes("/api/chat") ? chat : api)(request);
    const hosted = () => hostedGraph(speaker, { checkpointer, cluster });
    return { cluster, coordinator, agent, hosted, handle };
  }
  replicas.push(addReplica(), addReplica());
  const killOwner = () => {
    const busy = replicas.flatMap(({ coordinator }) => coordinator.workers()).find(({ active }) => active > 0);
    workers.find(({ address }) => address === busy!.address)!.kill();
  };
  return {
    speaker,
    workers,
    saver: new MemorySaver({ store }),
    replicas,
    killOwner,
    addReplica: () => replicas.push(addReplica()),
  };
}

function latestReplicaFetch({ replicas }: Scene): typeof fetch {
  return (url, init) => replicas.at(-1)!.handle(new Request(url, init));
}

/** Sends each request to the next replica, and ends its stream after the first event that gets the client further. */
function hoppingFetch({ replicas }: Scene): { send: typeof fetch; cuts(): number } {
  const seen = new Set<string>();
  let turn = 0;
  async function* cutAfterNewEvent(body: ReadableStream<Uint8Array>, subscription: string, isChat: boolean) {
    for await (const bytes of body) {
      for (const event of new TextDecoder().decode(bytes).split(/(?<=\n\n)/)) {
        yield new TextEncoder().encode(event);
        const key = isChat ? event : /^id: (.*)/m.exec(event)?.[1];
        if (!key || key === "end" || seen.has(subscription + key)) continue;
        seen.add(subscription + key);
        // A stream that fails loses what its reader has not taken yet.
        await new Promise(setImmediate);
        throw new TypeError("network error");
      }
    }
  }
  const send: typeof fetch = async (url, init) => {
    const request = new Request(url, init);
    const response = await replicas[turn++ % replicas.length]!.handle(request);
    if (response.headers.get("content-type") !== "text/event-stream") return response;
    const subscription = request.url.endsWith("/events") ? String(init?.body) : "";
    return new Response(
      cutAfterNewEvent(response.body!, subscription, request.url.includes("/api/chat")) as Wire,
      response,
    );
  };
  return { send, cuts: () => seen.size };
}

/** Checks what the client shows while the model is still writing, and returns the final text. */
async function playAnswer(
  { speaker, killOwner, addReplica }: Scene,
  fault: Fault,
  { texts, ended }: OpenChat,
): Promise<string> {
  await speaker.say(1, "You ", "owe ", "12");
  await eventually(texts).toEqual(["You owe 12"]);
  if (fault === "a lost worker") killOwner();
  if (fault === "a node retry") speaker.failNode();
  if (fault === "a model retry")
    speaker.calls[0]!.error(
      Object.assign(new Error("overloaded"), { statusCode: 503, responseHeaders: { "retry-after": "0" } }),
    );
  const [call, words, text] =
    fault === "no fault" ? [1, ["0"], "You owe 120"] : [2, ["It ", "is ", "120"], "It is 120"];
  await speaker.say(call, ...words);
  // This replica knows nothing of the first attempt, and the next one joins as the answer ends.
  addReplica();
  await eventually(() => texts().filter(Boolean)).toEqual([text]);
  await speaker.say(call, " eu", "ros", ".");
  speaker.calls.at(-1)!.close();
  addReplica();
  await ended;
  await eventually(texts).toEqual([`${text} euros.`]);
  return `${text} euros.`;
}

describe.each(["native", "hosted"] as const)("a %s graph", (engine) => {
  const names = Object.keys(stockClients).filter((name) => engine === "native" || name !== "useChat");
  const ownFaults = engine === "hosted" ? hostedFaults : faults;
  it.each(names.flatMap((name) => ownFaults.map((fault) => [name as keyof typeof stockClients, fault] as const)))(
    "%s ends with the stored message after %s",
    async (name, fault) => {
      const scene = await setUp(engine);
      const { send, cuts } = hoppingFetch(scene);
      const text = await playAnswer(scene, fault, await stockClients[name](send));
      const { values } = await new Client(clientOptions(send)).threads.getState<Wire>(threadId);
      expect(answersIn(values.messages)).toEqual([text]);
      expect(cuts()).toBeGreaterThan(6);
    },
  );

  it.each(["its tokens are gone", "another run has started"])("message.text completes although %s", async (cause) => {
    const scene = await setUp(engine);
    const { speaker, workers, addReplica } = scene;
    const send = latestReplicaFetch(scene);
    const [outage, restored] = [new AbortController(), Promise.withResolvers<void>()];
    const unreliable: typeof fetch = async (...request) => {
      if (outage.signal.aborted) return await restored.promise.then(() => send(...request));
      const response = await send(...request);
      return new Response(response.body?.pipeThrough(new TransformStream(), { signal: outage.signal }), response);
    };
    const saves = vi.spyOn(RecordStore.prototype, "update");
    onTestFinished(() => saves.mockRestore());
    const saved = (field: string) => saves.mock.settledResults.some(({ value }) => value?.[field]?.length > 0);
    const { threads, runs } = new Client(clientOptions(send));
    const thread = threads.stream(threadId, { assistantId: graphName, fetch: unreliable, reconnectDelayMs: () => 0 });
    onTestFinished(() => thread.close());
    const first = thread.messages[Symbol.asyncIterator]().next();
    const { run_id: runId }: Wire = await thread.run.start({ input: userInput("Hi") });
    await speaker.say(1, "You ", "owe ", "12");
    const message: Wire = (await first).value;
    await collect(message.text, (token) => token === "12");
    outage.abort(new TypeError("network error"));
    await eventually(() => saved("interruptedIds")).toBe(true);
    await speaker.say(1, "0 eu", "ros.");
    speaker.calls[0]!.close();
    await runs.join(threadId, runId);
    await eventually(() => saved("layouts")).toBe(true);
    if (cause === "its tokens are gone") for (const { kill } of workers) kill();
    else await runs.create(threadId, graphName, { input: userInput("More") });
    addReplica();
    restored.resolve();
    expect(await message.text).toBe("You owe 120 euros.");
    expect((await message.output).text).toBe("You owe 120 euros.");
    expect(message.assembled.error).toBeUndefined();
  });

  it.each(names.filter((name) => name.startsWith("use")))(
    "%s keeps its text if the worker dies at the stop",
    async (name) => {
      const scene = await setUp(engine);
      const { speaker, saver } = scene;
      const send = latestReplicaFetch(scene);
      const { texts, ended } = await stockClients[name as keyof typeof stockClients](send);
      await speaker.say(1, "You ", "owe ", "12");
      await eventually(texts).toEqual(["You owe 12"]);
      const [running] = await saver.listRuns({ statuses: ["running"], threadId, limit: 1 });
      // The request is stored, but never reaches the worker.
      await updateRunRecord(saver, running!.spec.runId, requestCancel);
      scene.killOwner();
      await ended;
      const { threads, runs } = new Client(clientOptions(send));
      expect(answersIn((await threads.getState<Wire>(threadId)).values.messages)).toEqual(["You owe 12"]);
      const next = collect(
        runs.stream(threadId, graphName, { input: userInput("Go on"), streamMode: "messages-tuple" }),
      );
      await speaker.say(2, "120.");
      speaker.calls[1]!.close();
      await next;
      expect(answersIn((await threads.getState<Wire>(threadId)).values.messages)).toEqual(["You owe 12", "120."]);
    },
  );
});

it("a run whose worker dies at the stop ends although its state is unreadable", async () => {
  const scene = await setUp("native");
  const { speaker, saver } = scene;
  const { texts, ended } = await stockClients["useStream v1"](latestReplicaFetch(scene));
  const settled = Promise.allSettled([ended]);
  await speaker.say(1, "You");
  await eventually(texts).toEqual(["You"]);
  const { runId } = (await saver.listRuns({ statuses: ["running"], threadId, limit: 1 }))[0]!.spec;
  await updateRunRecord(saver, runId, requestCancel);
  using reads = vi.spyOn(MemorySaver.prototype, "get").mockRejectedValue(new AgentmaticError("DataLoss", "corrupt"));
  scene.killOwner();
  await eventually(async () => (await saver.getRun(runId))?.state.status).toBe("cancelled");
  reads.mockRestore();
  await settled;
});

it.each(faults)("streamText shows only the current response after %s", async (fault) => {
  const scene = await setUp("native");
  const updates: TextUpdate[] = [];
  const read = async () => {
    for await (const update of scene.replicas[0]!.agent.streamText("Hi", { threadId })) updates.push(update);
  };
  const text = await playAnswer(scene, fault, {
    ended: read(),
    texts: () => updates.slice(-1).map(({ text }) => text),
  });
  expect(updates.map(({ committed }) => committed).join("")).toBe(text);
});

it.each(hostedFaults)("a direct hosted stream retracts abandoned text after %s", async (fault) => {
  const scene = await setUp("hosted");
  const texts = new Map<string, string>();
  const read = async () => {
    const config = { threadId, streamMode: "messages" };
    const chunks: AsyncIterable<Wire> = scene.replicas[0]!.hosted().stream(userInput("Hi"), config);
    for await (const [{ id, text, response_metadata }] of chunks) {
      if (response_metadata.retracted) texts.delete(id);
      else texts.set(id, (texts.get(id) ?? "") + text);
    }
  };
  await playAnswer(scene, fault, { ended: read(), texts: () => [...texts.values()] });
});

it.each(hostedFaults)("a direct hosted streamEvents retracts abandoned text after %s", async (fault) => {
  const scene = await setUp("hosted");
  const texts = new Map<string, string>();
  const read = async () => {
    const events = scene.replicas[0]!.hosted().streamEvents(userInput("Hi"), { threadId, version: "v2" });
    for await (const { event, run_id: id, data } of events) {
      if (event !== "on_chat_model_stream") continue;
      if (data.chunk.response_metadata.retracted) texts.delete(id);
      else texts.set(id, (texts.get(id) ?? "") + data.chunk.text);
    }
  };
  await playAnswer(scene, fault, { ended: read(), texts: () => [...texts.values()] });
});

it.each(["useStream v1", "useStream v2"] as const)(
  "a hosted graph and its model get the last draft that %s showed",
  async (name) => {
    const scene = await setUp("hosted");
    const { speaker } = scene;
    const send = latestReplicaFetch(scene);
    const { texts, ended } = await stockClients[name](send);
    await speaker.say(1, "Wrong");
    speaker.failNode();
    await speaker.say(2, "You ", "owe");
    await eventually(() => texts().filter(Boolean)).toEqual(["You owe"]);
    const { runs } = new Client(clientOptions(send));
    await runs.cancel(threadId, (await runs.list(threadId))[0]!.run_id, true);
    await ended;
    const hosted = scene.replicas[0]!.hosted();
    const [latest] = await collect(hosted.getStateHistory({ threadId }));
    for (const { values } of [latest, await hosted.getState({ threadId })])
      expect(answersIn(values.messages)).toEqual(["You owe"]);
    const next = collect(hosted.stream(userInput("Go on"), { threadId, streamMode: "messages" }));
    await speaker.say(3, "120.");
    speaker.calls[2]!.close();
    await next;
    expect(speaker.hostedPrompt).toEqual(["What do I owe?", `You owe${stoppedNote}`, "Go on"]);
    expect(answersIn((await hosted.getState({ threadId })).values.messages)).toEqual(["You owe", "120."]);
  },
);

it("a single-mode stream gets a retract chunk after a hand-off", async () => {
  const scene = await setUp("native");
  let text = "";
  const read = async () => {
    const chunks: AsyncIterable<Wire> = scene.replicas[0]!.agent.stream("Hi", { threadId, streamMode: "messages" });
    for await (const [{ type, delta }] of chunks) text = type === "retract" ? "" : text + delta;
  };
  await playAnswer(scene, "a lost worker", { ended: read(), texts: () => [text] });
});

it.each([false, true])("a chat continues while its replica shuts down (reconnecting: %s)", async (reconnects) => {
  const { speaker, replicas } = await setUp("native");
  const chat = await TestChat.load((request) => replicas[0]!.handle(request), { reconnects });
  const sent = chat.sendMessage({ text: "Hi" });
  await speaker.say(1, "You ");
  await eventually(() => chat.transcript[1]).toBe("You ");
  const closed = replicas.shift()!.cluster.close({ drainMs: 25_000 });
  if (reconnects) await closed;
  await speaker.say(1, "owe.");
  await eventually(() => chat.transcript[1]).toBe("You owe.");
  speaker.calls[0]!.close();
  await Promise.all([sent, closed]);
  expect([chat.status, ...chat.transcript]).toEqual(["ready", "Hi", "You owe."]);
});

it("close() does not wait for a chat by default, and the page keeps its text", async () => {
  const { speaker, replicas } = await setUp("native");
  const chat = await TestChat.load((request) => replicas[0]!.handle(request));
  const sent = chat.sendMessage({ text: "Hi" });
  await speaker.say(1, "You ");
  await eventually(() => chat.transcript[1]).toBe("You ");
  const closed = replicas[0]!.cluster.close();
  await expect.poll(() => chat.status, { timeout: 15_000 }).toBe("error");
  await Promise.all([sent, closed]);
  expect(chat.lastMessage?.parts.at(-1)).toMatchObject({ text: "You " });
});

it("a hosted stream with several modes fails if its chunks are no longer available", async () => {
  const graph = new StateGraph(MessagesAnnotation)
    .addNode("answer", () => ({}))
    .addEdge(START, "answer")
    .compile();
  const store = new MemoryStore();
  const { address, kill } = await startWorker({
    graphs: [fromLangGraph(graph, { name: graphName })],
    store: new MemorySaver({ store }),
  });
  await using cluster = new ClusterConfig({ topology: "coordinator-worker", workers: [address] });
  const hosted = fromLangGraph(graph, { name: graphName, cluster, checkpointer: new MemorySaver({ store }) });
  const config: Wire = {
    configurable: { thread_id: threadId },
    runId: crypto.randomUUID(),
    streamMode: ["messages", "updates"],
  };
  const read = async () => await collect(await hosted.stream({ messages: [] }, config));
  const live = await read();
  expect(await read()).toEqual(live);
  kill();
  await expect(read()).rejects.toMatchObject({ code: "DataLoss", details: { reason: "gap" } });
});

it("a hosted stream of values outlives a gap that a later state covers", async () => {
  const { stream } = CompiledGraph.prototype;
  const spy = vi.spyOn(CompiledGraph.prototype, "stream").mockImplementation(async function* (
    this: Wire,
    ...args: Wire
  ) {
    yield ["gap", { attempt: 1 }];
    yield* stream.apply(this, args);
  } as Wire);
  onTestFinished(() => spy.mockRestore());
  const graph = new StateGraph(MessagesAnnotation)
    .addNode("answer", () => ({ messages: ["Hi"] }))
    .addEdge(START, "answer")
    .compile();
  const hosted = fromLangGraph(graph, { name: graphName, checkpointer: new MemorySaver() });
  const read = async (streamMode: Wire) =>
    await collect(await hosted.stream({ messages: [] }, { configurable: { thread_id: threadId }, streamMode }));
  expect((await read("values")).at(-1)).toMatchObject({ messages: [{ content: "Hi" }] });
  await expect(read("updates")).rejects.toMatchObject({ code: "DataLoss" });
});
