/** Features that cannot be compared with the development server: native agents, replicas, crons and delays. */
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { z } from "zod";
import { createReactAgent, MessagesAnnotation, START, StateGraph, tool } from "../../../src/mod.ts";
import type { Timers } from "../../../src/ports.ts";
import { systemPorts } from "../../../src/ports.ts";
import { scriptedModel, toolCall } from "../../../src/testing/mod.ts";
import {
  type Api,
  collect,
  isRunEnd,
  post,
  startCluster,
  subscribe,
  type TestCluster,
  userInput,
  type Wire,
} from "./test-cluster.ts";

const weather = tool({
  name: "weather",
  description: "Looks up the weather.",
  input: z.object({ city: z.string() }),
  approval: true,
  execute: () => "sunny",
});
const agent = createReactAgent({
  name: "agent",
  tools: [weather],
  llm: scriptedModel([toolCall("weather", { city: "Oslo" }), "It is sunny in Oslo."]),
});

let gate = Promise.withResolvers<void>();
const paused = new StateGraph(MessagesAnnotation)
  .addNode("answer", async (_state, { streamMessage, taskId: id, signal }) => {
    gate = Promise.withResolvers();
    signal.addEventListener("abort", gate.reject);
    streamMessage({ type: "text-delta", id, delta: "Hello" });
    await gate.promise;
    streamMessage({ type: "text-delta", id, delta: " world" });
    return { messages: [{ id, role: "assistant", content: "Hello world" }] };
  })
  .addEdge(START, "answer")
  .compile({ name: "paused" });

const input = userInput("Weather?");
const conversation = [
  { type: "human", content: "Weather?" },
  { type: "ai", tool_calls: [{ name: "weather", args: { city: "Oslo" } }] },
  { type: "tool", content: "sunny", tool_call_id: expect.any(String) },
  { type: "ai", content: "It is sunny in Oslo." },
];
const eventually = { timeout: 30_000 };
const tokensOf = (events: Wire[]) =>
  events.filter(({ event }) => event === "messages").map(({ data }) => data[0].content);

let cluster: TestCluster;
let first: Api;
let second: Api;
const newThread = async () => (await first.client().threads.create()).thread_id;

/** Disconnects after the first token. */
async function startPausedRun(
  onDisconnect: "continue" | "cancel" = "continue",
): Promise<{ id: string; runId: string; lastEventId: string }> {
  const id = await newThread();
  const connection = new AbortController();
  const stream = first
    .client()
    .runs.stream(id, "paused", { input, streamMode: "messages-tuple", onDisconnect, signal: connection.signal });
  const events = await collect(stream, ({ event }) => event === "messages");
  connection.abort();
  return { id, runId: events[0].data.run_id, lastEventId: events.at(-1).id };
}

beforeAll(async () => {
  cluster = await startCluster([agent, paused]);
  [first, second] = [cluster.replica(), cluster.replica()];
});
afterAll(() => cluster.close());

describe("a native agent", () => {
  it("streams flat messages and takes an approval in protocol v1", async () => {
    const id = await newThread();
    const asked = await collect(first.client().runs.stream(id, "agent", { input, streamMode: "messages" }));
    expect(asked.findLast(({ event }) => event === "messages/partial").data).toMatchObject([conversation[1]]);
    const { runs, threads } = second.client();
    const { tasks, checkpoint } = await threads.getState(id);
    expect(tasks).toMatchObject([{ interrupts: [{ value: { tool: "weather" } }] }]);
    const events = await collect(
      runs.stream(id, "agent", { command: { resume: true }, checkpoint, streamMode: ["values", "messages-tuple"] }),
    );
    expect(tokensOf(events)).toEqual(["sunny", "It is su", "nny in O", "slo."]);
    const { messages } = events.findLast(({ event }) => event === "values").data;
    expect(messages).toMatchObject(conversation);
    await threads.updateState(id, { values: { messages } });
    expect((await threads.get(id)).values).toMatchObject({ messages });
  });

  it("works with the SDK's client for protocol v2", async () => {
    const thread = first.client().threads.stream({ assistantId: "agent", fetch: first.fetch });
    try {
      await thread.run.start({ input });
      await expect.poll(() => thread.interrupted, eventually).toBe(true);
      const [call] = await collect(thread.toolCalls, () => true);
      expect(call).toMatchObject({ name: "weather", input: { city: "Oslo" } });
      await thread.input.respond({ interrupt_id: thread.interrupts[0]!.interruptId, namespace: [], response: true });
      const events = await collect(
        await subscribe(first, thread.threadId),
        ({ params }) => params.data.event === "completed",
      );
      expect(events.map(({ params }) => params.data.delta?.text ?? "").join("")).toBe("It is sunny in Oslo.");
      expect(events.findLast(({ method }) => method === "values").params.data.messages).toMatchObject(conversation);
    } finally {
      await thread.close();
    }
  });

  it.each(["agent", "chat"])("describes the graph %s", async (name) => {
    const { assistants } = first.client();
    expect(await assistants.getSchemas(name)).toMatchObject({ input_schema: { properties: { messages: {} } } });
    expect((await assistants.getGraph(name)).edges).toContainEqual(expect.objectContaining({ source: "__start__" }));
  });
});

describe("replicas", () => {
  it("resumes a v1 stream with the next token at any replica", async () => {
    const { id, runId, lastEventId } = await startPausedRun();
    const elsewhere = second.client().runs.joinStream(id, runId, { lastEventId });
    gate.resolve();
    expect(tokensOf(await collect(elsewhere))).toEqual([" world"]);
    expect(tokensOf(await collect(first.client().runs.joinStream(id, runId, { lastEventId })))).toEqual([" world"]);
  });

  it("completes a v2 message whose start a replica has missed", async () => {
    const { id } = await startPausedRun();
    const events = await collect(await subscribe(second, id), (event) => {
      gate.resolve();
      return isRunEnd(event);
    });
    expect(
      events.map(({ params }) => params.data).filter(({ event }) => event === "content-block-finish"),
    ).toMatchObject([{ content: { text: "Hello world" } }]);
  });

  it("gives stored v2 events the same IDs and growing sequence numbers everywhere", async () => {
    const id = crypto.randomUUID();
    const readTwoRuns = async (api: Api) => {
      let ended = 0;
      const events = await subscribe(api, id, {
        channels: ["values", "checkpoints", "lifecycle"],
        namespaces: [[]],
        depth: 0,
        since: 0,
      });
      return (await collect(events, (event) => isRunEnd(event) && ++ended === 2)).map(({ event_id, seq }) => ({
        event_id,
        seq,
      }));
    };
    const live = Promise.all([readTwoRuns(first), readTwoRuns(second)]);
    for (const api of [first, second])
      await api.request(
        `/threads/${id}/commands`,
        post({ id: 1, method: "run.start", params: { assistant_id: "chat", input } }),
      );
    const [events, others] = await live;
    expect(others).toEqual(events);
    expect(await readTwoRuns(cluster.replica())).toEqual(events);
    expect(events.filter(({ seq }, index) => seq > (events[index - 1]?.seq ?? 0))).toHaveLength(12);
  });

  it("follows a thread's runs in protocol v1", async () => {
    const id = await newThread();
    await first.client().runs.create(id, "chat", { input });
    const connection = new AbortController();
    const events = await collect(
      second.client().threads.joinStream(id, { lastEventId: "-", signal: connection.signal }),
      ({ event }) => event === "end",
    );
    connection.abort();
    expect(events.map(({ event }) => event)).toEqual(["metadata", "values", "values", "end"]);
  });
});

describe("runs", () => {
  it("cancels on request and on disconnect", async () => {
    const { runs } = second.client();
    const { id, runId } = await startPausedRun();
    await expect(runs.create(id, "paused", { input, multitaskStrategy: "reject" })).rejects.toMatchObject({
      status: 409,
    });
    await runs.cancel(id, runId, true);
    expect(await runs.list(id)).toMatchObject([{ status: "interrupted" }]);
    const abandoned = await startPausedRun("cancel");
    await expect
      .poll(() => runs.get(abandoned.id, abandoned.runId), eventually)
      .toMatchObject({ status: "interrupted" });
  });

  it("gives a delayed run an ID at once", async () => {
    const { runs } = first.client();
    const id = await newThread();
    const late = await runs.create(id, "chat", { input, afterSeconds: 3_600 });
    expect(await second.client().runs.get(id, late.run_id)).toMatchObject({ status: "pending" });
    await runs.cancel(id, late.run_id);
    const { run_id } = await runs.create(id, "chat", { input, afterSeconds: 0.1 });
    expect(await runs.join(id, run_id)).toMatchObject({ messages: { length: 2 } });
    await expect
      .poll(() => runs.list(id), eventually)
      .toMatchObject([{ run_id, status: "success" }, { status: "interrupted" }]);
  });

  it("runs a cron while it is enabled, and deletes it with its thread", async () => {
    const { crons, runs, threads } = first.client();
    const id = await newThread();
    await expect(crons.create("chat", { schedule: "often" })).rejects.toMatchObject({ status: 400 });
    const { cron_id } = await crons.createForThread(id, "chat", { schedule: "* * * * * *", input, enabled: false });
    expect(await second.client().crons.search()).toMatchObject([{ cron_id, enabled: false, next_run_date: null }]);
    await crons.update(cron_id, { enabled: true });
    await expect
      .poll(() => runs.list(id, { status: "success", limit: 1 }), eventually)
      .toMatchObject([{ metadata: { cron_id } }]);
    await crons.update(cron_id, { enabled: false });
    // A tick that was already due may still make the thread busy.
    await expect.poll(() => threads.delete(id), eventually).toBeUndefined();
    expect(await crons.count()).toBe(0);
  });

  it("pages and sorts threads, and omits those of stateless runs", async () => {
    const { threads, runs } = first.client();
    const metadata = { group: "paging" };
    for (const threadId of ["a", "b", "c"]) await threads.create({ threadId, metadata });
    await runs.wait(null, "chat", { input, metadata });
    expect(await threads.search({ metadata, offset: 1, select: ["thread_id"] })).toEqual([
      { thread_id: "b" },
      { thread_id: "a" },
    ]);
    expect(await threads.search({ metadata, sortBy: "thread_id", sortOrder: "asc", limit: 1 })).toMatchObject([
      { thread_id: "a" },
    ]);
  });

  it.each([
    [{ stream_mode: "everything" }, 400],
    [{ config: [] }, 400],
    [{ config: { recursion_limit: 0 } }, 400],
    [{ command: { goto: [1] } }, 400],
    [{ assistant_id: "unknown" }, 404],
  ])("answers %j with status %i", async (fields, status) => {
    expect((await first.request("/runs/stream", post({ assistant_id: "chat", input, ...fields }))).status).toBe(status);
  });
});

it("serializes concurrent writes to an assistant across replicas", async () => {
  const clients = [first, second].map((api) => api.client().assistants);
  const assistantId = crypto.randomUUID();
  const created = await Promise.allSettled(clients.map((client) => client.create({ graphId: "agent", assistantId })));
  expect(created.filter(({ status }) => status === "rejected")).toMatchObject([{ reason: { status: 409 } }]);
  await Promise.all(clients.map((client, index) => client.update(assistantId, { metadata: { [`k${index}`]: true } })));
  expect(await clients[0]!.get(assistantId)).toMatchObject({ version: 3, metadata: { k0: true, k1: true } });
  expect(await clients[1]!.setLatest(assistantId, 1)).toMatchObject({ version: 1 });
});

it("keeps a stateless run whose webhook is undelivered", async () => {
  const timers: Timers = {
    // Skip the minute for which a stateless run stays readable.
    after: (delayMs, ...rest) => systemPorts.timers.after(delayMs === 60_000 ? 0 : delayMs, ...rest),
  };
  const webhooks = {
    secret: `whsec_${btoa("s".repeat(24))}`,
    hosts: ["127.0.0.1"],
    fetch: async () => new Response(null, { status: 503 }),
  };
  const { runs } = cluster.replica({}, { ports: { ...systemPorts, timers }, webhooks }).client();
  const hooked = await runs.create(null, "chat", { input, webhook: "http://127.0.0.1/hook" });
  await runs.join(hooked.thread_id, hooked.run_id);
  const plain = await runs.create(null, "chat", { input });
  await expect.poll(() => cluster.saver.getRun(plain.run_id), eventually).toBeUndefined();
  expect(await cluster.saver.getRun(hooked.run_id)).toBeDefined();
});
