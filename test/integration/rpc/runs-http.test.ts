/** The JSON and server-sent events API, served on a port and mounted in a web backend. */
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import {
  ClusterConfig,
  type Coordinator,
  type RunsServer,
  runsFetch,
  serveRuns,
} from "../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../adapters/host/network/address.ts";
import { serveWorker, type WorkerServer } from "../../../adapters/node/mod.ts";
import { AgentmaticError, Annotation, interrupt, START, StateGraph } from "../../../src/mod.ts";
import { MemorySaver } from "../../../src/storage/checkpoint/memory/memory-saver.ts";
import { MemoryStore } from "../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { until } from "../../support/wait.ts";

let gate = Promise.withResolvers<void>();
const log = () => Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] });
const words = new StateGraph({ log: log() })
  .addNode("one", (_state, ctx) => {
    ctx.stream("a word");
    return { log: ["one"] };
  })
  .addNode("two", async () => {
    await gate.promise;
    return { log: ["two"] };
  })
  .addEdge(START, "one")
  .addEdge("one", "two")
  .compile({ name: "words" });
const asks = new StateGraph({ log: log() })
  .addNode("ask", () => ({ log: [`they said ${interrupt("well?")}`] }))
  .addEdge(START, "ask")
  .compile({ name: "asks" });

let worker: WorkerServer;
let server: RunsServer;
let config: ClusterConfig;
let coordinator: Coordinator;
let origin: string;

const contextOf = (headers: Headers) => {
  if (headers.get("authorization") === "none") throw new AgentmaticError("Unauthenticated", "unknown caller");
  return { caller: "tenant-1" };
};

beforeAll(async () => {
  const store = new MemoryStore();
  worker = await serveWorker({ listen: "127.0.0.1:0", graphs: [words, asks], store: new MemorySaver({ store }) });
  config = new ClusterConfig({ topology: "coordinator-worker", workers: [formatAddress(worker.address)] });
  coordinator = config.coordinator(new MemorySaver({ store }));
  server = await serveRuns({ listen: "127.0.0.1:0", coordinator, contextOf });
  origin = `http://${formatAddress(server.address)}`;
});

afterAll(async () => {
  gate.resolve();
  await server.close();
  await config.close();
  await worker.close({ drainMs: 0 });
});

interface ServerSentEvent {
  readonly id?: string;
  readonly event?: string;
  readonly data?: unknown;
}

/** Parses server-sent events until the stream ends or `limit` of them have arrived. */
async function readEvents(response: Response, limit = Number.POSITIVE_INFINITY): Promise<ServerSentEvent[]> {
  const events: ServerSentEvent[] = [];
  let text = "";
  const decoder = new TextDecoder();
  for await (const part of response.body!) {
    text += decoder.decode(part, { stream: true });
    const blocks = text.split("\n\n");
    text = blocks.pop()!;
    for (const block of blocks) {
      const fields = Object.fromEntries(block.split("\n").map((line) => line.split(/: ?(.*)/s, 2)));
      if (fields.data !== undefined) events.push({ ...fields, data: JSON.parse(fields.data) });
      if (events.length >= limit) return events;
    }
  }
  return events;
}

type Send = (path: string, init?: RequestInit) => Promise<Response>;
const post = (body: unknown, headers = {}) => ({ method: "POST", body: JSON.stringify(body), headers });

describe.each(["a port", "a web backend"])("runs over HTTP, on %s", (place) => {
  let send: Send;
  const id = (name: string) => `${name}-${place.at(-1)}`;
  beforeAll(() => {
    const handler = runsFetch(coordinator, { access: "open", contextOf });
    send =
      place === "a port"
        ? (path, init) => fetch(origin + path, init)
        : async (path, init) => handler(new Request(`http://app${path}`, init));
  });

  it("streams a new run, and resumes from any Last-Event-ID", async () => {
    gate = Promise.withResolvers();
    const started = await send(
      "/runs?events=updates,custom",
      post({ graph: "words", runId: id("r") }, { accept: "text/event-stream" }),
    );
    // The Location header is relative, so it works under any mount path.
    const place = new URL(started.headers.get("location") ?? "", "https://app.test/agents/runs?x=1");
    expect(place.href).toBe(`https://app.test/agents/runs/${id("r")}`);
    const first = await readEvents(started, 2);
    expect(first.map(({ event, data }) => [event, (data as { data: unknown }).data])).toEqual([
      ["custom", "a word"],
      ["updates", { log: ["one"] }],
    ]);
    gate.resolve();
    const path = `/runs/${id("r")}/events?events=updates,custom`;
    const rest = await readEvents(await send(path, { headers: { "last-event-id": first[1]!.id! } }));
    expect(rest.map(({ event }) => event)).toEqual(["updates", "end"]);
    expect(rest[1]?.data).toMatchObject({ output: { log: ["one", "two"] }, run: { caller: "tenant-1" } });
    expect(await readEvents(await send(path, { headers: { "last-event-id": first[0]!.id! } }))).toEqual([
      first[1],
      ...rest,
    ]);
    // An EventSource reconnects whenever a stream ends. Status 204 stops it.
    expect((await send(path, { headers: { "last-event-id": rest[1]!.id! } })).status).toBe(204);
    expect(await (await send(`/runs/${id("r")}/result`)).json()).toEqual(rest[1]?.data);
  });

  it("cancels a run on disconnect only with on_disconnect=cancel", async () => {
    gate = Promise.withResolvers();
    for (const [name, onDisconnect, status] of [
      ["left", "cancel", "cancelled"],
      ["stays", "continue", "succeeded"],
    ]) {
      await send("/runs", post({ graph: "words", runId: id(name!) }));
      const controller = new AbortController();
      const path = `/runs/${id(name!)}/events?events=updates&on_disconnect=${onDisconnect}`;
      await readEvents(await send(path, { signal: controller.signal }), 1);
      controller.abort();
      if (onDisconnect === "continue") gate.resolve();
      await until(async () => (await coordinator.runs.get(id(name!))).status === status, {
        what: `run ${name} ${status}`,
      });
    }
  });

  it("cancels a run whose subscriber disconnects before the first event", async () => {
    gate = Promise.withResolvers();
    const controller = new AbortController();
    const accept = { accept: "text/event-stream" };
    const started = post({ graph: "words", runId: id("early") }, accept);
    await send("/runs?on_disconnect=cancel", { ...started, signal: controller.signal });
    controller.abort();
    await until(async () => (await coordinator.runs.get(id("early"))).status === "cancelled", {
      what: "the run to be cancelled",
    });
  });

  it("resumes an interrupt, and reads and updates thread state", async () => {
    const created = await send("/runs", post({ graph: "asks", threadId: id("t") }));
    expect(created.status).toBe(201);
    const { runId } = (await created.json()) as { runId: string };
    expect(await (await send(`/runs/${runId}/result`)).json()).toMatchObject({ interrupts: [{ value: "well?" }] });
    const resumed = await send(`/threads/${id("t")}/resume`, post({ answer: "well" }));
    const next = (await resumed.json()) as { runId: string };
    expect(await (await send(`/runs/${next.runId}/result`)).json()).toMatchObject({
      output: { log: ["they said well"] },
    });
    expect((await send(`/threads/${id("t")}/state`, post({ values: { log: ["so"] } }))).status).toBe(201);
    expect(await (await send(`/threads/${id("t")}/state`)).json()).toMatchObject({
      values: { log: ["they said well", "so"] },
    });
    const { states } = (await (await send(`/threads/${id("t")}/history?limit=2`)).json()) as { states: unknown[] };
    expect(states).toHaveLength(2);
    const list = await (await send("/runs?status=succeeded&graph=asks&limit=1000")).json();
    expect((list as { runs: { runId: string }[] }).runs.map((run) => run.runId)).toContain(next.runId);
  });

  it.each([
    ["/runs/none", undefined, 404, "NotFound"],
    ["/runs/none/events", undefined, 404, "NotFound"],
    ["/runs", post({ graph: "none" }), 412, "FailedPrecondition"],
    ["/runs", post({ grap: "words" }), 400, "InvalidArgument"],
    ["/runs", { method: "POST", body: "{" }, 400, "InvalidArgument"],
    ["/runs", post({ graph: "words", threadId: 7 }), 400, "InvalidArgument"],
    ["/runs", post({ graph: "words", settings: "fast" }), 400, "InvalidArgument"],
    ["/runs", post({ graph: "words", settings: { durable: "sync" } }), 400, "InvalidArgument"],
    ["/runs", post({ graph: "words", context: { residence: { regions: ["eu"] } } }), 400, "InvalidArgument"],
    [
      "/schedules/s",
      { ...post({ atMs: 5, run: { graph: "words", thread: "t" } }), method: "PUT" },
      400,
      "InvalidArgument",
    ],
    [`/threads/${id("t")}/state`, post({ values: { log: ["so"] }, asNode: { toString: 1 } }), 400, "InvalidArgument"],
    [`/threads/${id("t")}/fork`, post({ checkpointId: {} }), 400, "InvalidArgument"],
    ["/runs?status=done", undefined, 400, "InvalidArgument"],
    ["/runs?limit=x", undefined, 400, "InvalidArgument"],
    ["/workers", { headers: { authorization: "none" } }, 401, "Unauthenticated"],
  ])("rejects %s with %j: %i", async (path, init, status, code) => {
    const response = await send(path, init);
    expect([response.status, await response.json()]).toMatchObject([status, { error: { code } }]);
  });

  it("serves the Connect protocol at the same address", async () => {
    const path = "/agentmatic.v1.RunService/Get";
    const headers = { "content-type": "application/json" };
    const response = await send(path, post({ runId: id("r") }, headers));
    expect(await response.json()).toMatchObject({ run: { runId: id("r"), status: "RUN_STATUS_SUCCEEDED" } });
    expect((await send(path, post({ runId: id("r") }, { ...headers, authorization: "none" }))).status).toBe(401);
  });
});
