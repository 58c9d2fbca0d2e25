/** Tokens and results between a real worker, a coordinator and their clients. */
import { afterAll, beforeAll, expect, test } from "vitest";
import { ClusterConfig, type Coordinator, type RunsServer, serveRuns } from "../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../adapters/host/network/address.ts";
import { serveWorker, type WorkerServer } from "../../../adapters/node/mod.ts";
import { Annotation, interrupt, MemorySaver, START, StateGraph } from "../../../src/mod.ts";
import { sleep, systemPorts } from "../../../src/ports.ts";
import { MemoryStore } from "../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { collect } from "../../support/collect.ts";

/** Includes what JSON must escape, a byte order mark, and an emoji that is split between two tokens. */
const tokens = ["Hi", "\uFEFF", '"$am"', "\n", "", "\\n", "\ud83d", "\ude00", "é", " there"];
const chat = new StateGraph({ answer: Annotation<string>(), asks: Annotation<boolean>() })
  .addNode("talk", async ({ asks }, ctx) => {
    for (const [index, delta] of tokens.entries()) {
      ctx.streamMessage({ type: "text-delta", id: "m1", delta }, { model: "mock" });
      if (index % 3 === 0) await sleep(systemPorts.timers, 1);
    }
    return { answer: asks ? String(interrupt("ok?")) : "done" };
  })
  .addEdge(START, "talk");

const store = new MemoryStore();
const checkpointer = new MemorySaver({ store });
let worker: WorkerServer;
let server: RunsServer;
let cluster: ClusterConfig;
let coordinator: Coordinator;

beforeAll(async () => {
  const graphs = [chat.compile({ name: "chat" })];
  worker = await serveWorker({ listen: "127.0.0.1:0", graphs, store: new MemorySaver({ store }) });
  cluster = new ClusterConfig({ topology: "coordinator-worker", workers: [formatAddress(worker.address)] });
  coordinator = cluster.coordinator(checkpointer);
  server = await serveRuns({ listen: "127.0.0.1:0", coordinator });
});

afterAll(async () => {
  await server.close();
  await cluster.close();
  await worker.close({ drainMs: 0 });
});

function post(query: string, input = {}): Promise<Response> {
  return fetch(`http://${formatAddress(server.address)}/runs?events=messages&${query}`, {
    method: "POST",
    headers: { "content-type": "application/json", accept: "text/event-stream" },
    body: JSON.stringify({ graph: "chat", input }),
  });
}

async function readFrames(response: Response) {
  const events = [...(await response.text()).matchAll(/^data: (.*)$/gm)].map(([, json]) => JSON.parse(json!));
  return { end: events.pop(), events };
}

test("concurrent streams yield each token as its own chunk", async () => {
  const graph = chat.compile({ name: "chat", checkpointer, cluster });
  const read = (threadId: string) => collect(graph.stream({}, { threadId, streamMode: "messages" }));
  const expected = tokens.map((delta) => [
    { type: "text-delta", id: "m1", delta },
    { model: "mock", node: "talk" },
  ]);
  for (const chunks of await Promise.all([..."abcdefgh"].map(read))) expect(chunks).toMatchObject(expected);
});

test("by default, server-sent events have one full event per token and the final state", async () => {
  const { events, end } = await readFrames(await post(""));
  expect(events.map(({ data }) => data[0].delta)).toEqual(tokens);
  expect(end.output).toEqual({ answer: "done" });
});

test("the compact format has metadata once, merged tokens and no state", async () => {
  const { events, end } = await readFrames(await post("format=compact"));
  const [first, ...rest] = events;
  expect(first.data[0].delta + rest.join("")).toBe(tokens.join(""));
  expect(events.length).toBeLessThan(tokens.length);
  expect(end).toMatchObject({ run: { status: "succeeded" }, output: null });
  const laterFrames = await collect(coordinator.runs.join(end.run.runId, { events: ["messages"] }));
  expect(laterFrames.at(-1)).toMatchObject({ output: { answer: "done" } });
});

test("the compact format reports interrupts, and the state on request", async () => {
  expect((await readFrames(await post("format=compact", { asks: true }))).end.interrupts).toMatchObject([
    { value: "ok?" },
  ]);
  expect((await readFrames(await post("format=compact&output=true"))).end.output).toEqual({ answer: "done" });
});

test.each(["format=tiny", "output=no"])("%s is rejected", async (query) => {
  expect((await post(query)).status).toBe(400);
});

test("the worker omits unwanted state, and a caller that joins later still gets it", async () => {
  const graph = chat.compile({ name: "chat", checkpointer, cluster });
  const alone = await graph.start({}, { threadId: "alone" }, [], { output: false });
  expect(await alone.end).not.toHaveProperty("values");
  const shared = await graph.start({}, { threadId: "shared" }, ["messages"], { output: false });
  expect((await coordinator.runs.wait(shared.runId)).output).toEqual({ answer: "done" });
  expect((await collect(shared.events)).map(({ kind }) => kind)).not.toContain("gap");
});

test("a single-mode stream that has missed tokens throws DataLoss", async () => {
  const graph = chat.compile({ name: "chat", checkpointer, cluster });
  const config = { threadId: "missed", runId: "missed" };
  await graph.invoke({}, config);
  await expect(collect(graph.stream({}, { ...config, streamMode: "messages" }))).rejects.toMatchObject({
    code: "DataLoss",
    details: { runId: "missed", reason: "gap" },
  });
});
