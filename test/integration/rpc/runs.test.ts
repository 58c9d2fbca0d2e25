/** The runs API: the same cases in process and over every RPC protocol. */
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import {
  ClusterConfig,
  type Coordinator,
  connectRuns,
  type RunsServer,
  serveRuns,
} from "../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../adapters/host/network/address.ts";
import { serveWorker, type WorkerServer } from "../../../adapters/node/mod.ts";
import { Annotation, entrypoint, interrupt, START, StateGraph } from "../../../src/mod.ts";
import type { JoinFrame, RunsApi } from "../../../src/run/api/runs-api.ts";
import { RunsService } from "../../../src/server/runs-service/runs-service.ts";
import { MemorySaver } from "../../../src/storage/checkpoint/memory/memory-saver.ts";
import { MemoryStore } from "../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { collect } from "../../support/collect.ts";
import { until } from "../../support/wait.ts";

const secret = `whsec_${Buffer.from("0123456789abcdef0123456789abcdef").toString("base64")}`;

const log = () => Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] });

const talk = new StateGraph({ log: log(), name: Annotation<string>() })
  .addNode("hear", ({ name }) => ({ log: [`hello ${name}`] }))
  .addNode("ask", () => ({ log: [`they said ${interrupt("how are you?")}`] }))
  .addEdge(START, "hear")
  .addEdge("hear", "ask")
  .compile({ name: "talk" });

const count = new StateGraph({ log: log() })
  .addNode("one", (_state, ctx) => {
    ctx.stream("a word");
    return { log: ["one"] };
  })
  .addNode("two", () => ({ log: ["two"] }))
  .addEdge(START, "one")
  .addEdge("one", "two")
  .compile({ name: "count" });

const fails = new StateGraph({ log: log() })
  .addNode("one", () => ({ log: ["one"] }))
  .addNode("bad", () => {
    throw new Error("it broke");
  })
  .addEdge(START, "one")
  .addEdge("one", "bad")
  .compile({ name: "fails" });

const square = entrypoint("square", (n: number) => n * n);

const secretive = new StateGraph({
  state: { given: Annotation<number>(), hidden: Annotation<number>(), shown: Annotation<number>() },
  output: ["shown"],
})
  .addNode("work", ({ given }) => ({ hidden: given, shown: given + 1 }))
  .addEdge(START, "work")
  .compile({ name: "secretive" });

let worker: WorkerServer;
let server: RunsServer;
let config: ClusterConfig;
let coordinator: Coordinator;
let store: MemorySaver;
let hooks: Hooks;

interface Hooks {
  readonly url: string;
  /** Webhook payloads by run ID. */
  readonly payloads: Map<string, unknown>;
  close(): void;
}

async function listenForHooks(): Promise<Hooks> {
  const payloads = new Map<string, unknown>();
  const listener = createServer(async (request, response) => {
    payloads.set(String(request.headers["webhook-id"]), JSON.parse(await text(request)));
    response.end();
  });
  await new Promise<void>((resolve) => listener.listen(0, "127.0.0.1", resolve));
  return {
    url: `http://127.0.0.1:${(listener.address() as AddressInfo).port}`,
    payloads,
    close: () => listener.close(),
  };
}

beforeAll(async () => {
  hooks = await listenForHooks();
  const memory = new MemoryStore();
  store = new MemorySaver({ store: memory });
  worker = await serveWorker({
    listen: "127.0.0.1:0",
    graphs: [talk, count, fails, square, secretive],
    store: new MemorySaver({ store: memory }),
    name: "w",
  });
  config = new ClusterConfig({
    topology: "coordinator-worker",
    workers: [formatAddress(worker.address)],
    webhooks: { secret, hosts: [new URL(hooks.url).host] },
  });
  coordinator = config.coordinator(store);
  server = await serveRuns({ listen: "127.0.0.1:0", coordinator });
});

afterAll(async () => {
  hooks.close();
  await server.close();
  await config.close();
  await worker.close({ drainMs: 0 });
});

const transports = ["in process", "grpc", "connect", "grpc-web"] as const;

describe.each(transports)("the runs API, %s", (transport) => {
  let runs: RunsApi;
  let close = async () => {};
  const id = (name: string) => `${name}-${transport.replace(" ", "-")}`;

  beforeAll(() => {
    if (transport === "in process") runs = coordinator.runs;
    else {
      const client = connectRuns(formatAddress(server.address), { transport: transport });
      runs = client;
      close = () => client.close();
    }
  });
  afterAll(() => close());

  it("submits a run idempotently and returns its result", async () => {
    const queueOptions = { key: "acme", priority: "low" } as const;
    const request = { graph: "count", runId: id("r1"), input: {}, context: { caller: "tenant-1" }, ...queueOptions };
    const run = await runs.submit(request);
    expect(run).toMatchObject({ runId: id("r1"), threadId: id("r1"), graph: { name: "count" }, caller: "tenant-1" });
    expect((await runs.submit(request)).createdAtMs).toBe(run.createdAtMs);
    expect((await store.getRun(run.runId))?.spec).toMatchObject(queueOptions);
    await expect(runs.submit({ graph: "count", priority: "urgent" as never })).rejects.toMatchObject({
      code: "InvalidArgument",
      details: { field: "priority" },
    });
    const settings = { budget: { tokens: -1 } };
    await expect(runs.submit({ graph: "count", settings })).rejects.toMatchObject({
      code: "InvalidArgument",
      details: { field: "budget.tokens" },
    });
    await expect(runs.submit({ ...request, input: { log: ["other"] } })).rejects.toMatchObject({
      code: "AlreadyExists",
    });
    const end = await runs.wait(id("r1"));
    expect(end.output).toEqual({ log: ["one", "two"] });
    expect(end.run.status).toBe("succeeded");
    expect(await runs.get(id("r1"))).toEqual(end.run);
  });

  it("pauses at an interrupt and resumes with a value", async () => {
    const { threadId } = await runs.submit({
      graph: "talk",
      threadId: id("t2"),
      runId: id("r2"),
      input: { name: "you" },
    });
    const interrupted = await runs.wait(id("r2"));
    expect(interrupted.run.status).toBe("interrupted");
    expect(interrupted.interrupts.map(({ value }) => value)).toEqual(["how are you?"]);
    expect(await runs.getState({ threadId })).toMatchObject({
      next: ["ask"],
      values: { log: ["hello you"] },
      interrupts: interrupted.interrupts,
    });
    const fork = await runs.fork({ threadId, newThreadId: id("t2-fork") });
    const answer = { [interrupted.interrupts[0]!.id]: "well" };
    const { runId } = await runs.resume({ threadId, answer });
    expect((await runs.wait(runId)).output).toEqual({ log: ["hello you", "they said well"], name: "you" });
    // The fork is still interrupted and needs its own resume value.
    expect((await runs.getState({ threadId: fork.threadId })).values).toEqual({ log: ["hello you"], name: "you" });
    await runs.wait((await runs.resume({ threadId: fork.threadId })).runId);
    const other = await runs.resume({ threadId: fork.threadId, answer: "so so" });
    expect((await runs.wait(other.runId)).output).toEqual({ log: ["hello you", "they said so so"], name: "you" });
  });

  it("replays a run's events from the start or after any event", async () => {
    await runs.submit({ graph: "count", runId: id("r3"), input: {}, context: { correlationId: "request-7" } });
    await runs.wait(id("r3"));
    const options = { events: ["updates", "values"] } as const;
    const all = await collect(runs.join(id("r3"), options));
    expect(all.flatMap((frame) => (frame.type === "event" && frame.kind === "updates" ? [frame.node] : []))).toEqual([
      "one",
      "two",
    ]);
    expect(all.at(-1)).toMatchObject({ type: "end", output: { log: ["one", "two"] } });
    for (const [index, frame] of all.entries()) {
      if (frame.type === "end") continue;
      expect(frame.correlationId).toBe("request-7");
      expect(await collect(runs.join(id("r3"), { ...options, after: frame.id }))).toEqual(all.slice(index + 1));
    }
    await expect(collect(runs.join(id("r3"), { after: "x" }))).rejects.toMatchObject({ code: "InvalidArgument" });
  });

  it("updates a thread's state and returns its history", async () => {
    const { threadId, runId } = await runs.submit({ graph: "count", threadId: id("t4") });
    await runs.wait(runId);
    const { checkpointId } = await runs.updateState({ threadId, values: { log: ["by hand"] }, asNode: "two" });
    const [now, before] = await runs.getHistory({ threadId, limit: 2 });
    expect(now).toMatchObject({ checkpointId, source: "update", values: { log: ["one", "two", "by hand"] } });
    expect(before).toMatchObject({ checkpointId: now?.parentId, values: { log: ["one", "two"] } });
    expect(await runs.threads({ limit: 1_000 })).toContain(threadId);
  });

  it("lists, cancels and retries runs", async () => {
    const context = { caller: id("c5") };
    const queueOptions = { key: "acme", priority: "low" } as const;
    const { runId } = await runs.submit({ graph: "fails", runId: id("r5"), context, ...queueOptions });
    expect((await runs.wait(runId)).run).toMatchObject({ status: "failed", error: { code: "NodeFailed" } });
    const retried = await runs.retry(runId);
    expect((await store.getRun(runId))?.spec).toMatchObject(queueOptions);
    expect(retried.runId).toBe(runId);
    const end = await runs.wait(retried.runId);
    // The retry resumes from the failed run's last checkpoint.
    expect(end.output).toEqual({ log: ["one"] });
    const page = await runs.list({ caller: id("c5"), statuses: ["failed"], limit: 10 });
    expect(page.runs.map((run) => run.runId)).toEqual([runId]);
    expect((await runs.cancel(runId)).status).toBe("failed");
    await expect(runs.get("none")).rejects.toMatchObject({ code: "NotFound" });
    await expect(runs.submit({ graph: "none" })).rejects.toMatchObject({ code: "FailedPrecondition" });
  });

  it("calls a webhook when a run ends", async () => {
    const { runId } = await runs.submit({ graph: "count", runId: id("r6"), webhook: `${hooks.url}/done` });
    await until(() => hooks.payloads.has(runId), { what: "the webhook" });
    expect(hooks.payloads.get(runId)).toMatchObject({
      type: "run.succeeded",
      data: { output: { log: ["one", "two"] } },
    });
    await expect(runs.submit({ graph: "count", webhook: "nowhere" })).rejects.toMatchObject({
      code: "InvalidArgument",
      details: { field: "webhook" },
    });
  });

  it("manages schedules and starts their runs", async () => {
    const scheduleId = id("nightly");
    const request = {
      scheduleId,
      cron: "0 3 * * *",
      timeZone: "Europe/Berlin",
      run: { graph: "count", input: { log: ["x"] } },
    };
    const created = await runs.putSchedule(request);
    expect(created).toMatchObject(request);
    expect(created.nextMs).toBeGreaterThan(Date.now());
    expect((await runs.schedules()).find((schedule) => schedule.scheduleId === scheduleId)).toMatchObject(created);
    await expect(runs.putSchedule({ ...request, cron: "nightly" })).rejects.toMatchObject({ code: "InvalidArgument" });
    await runs.deleteSchedule(scheduleId);
    await expect(runs.deleteSchedule(scheduleId)).rejects.toMatchObject({ code: "NotFound" });
    const soon = await runs.putSchedule({ scheduleId: id("soon"), atMs: Date.now(), run: { graph: "count" } });
    const runId = `${id("soon")}@${new Date(soon.nextMs).toISOString()}`;
    await until(
      () =>
        runs.get(runId).then(
          ({ status }) => status === "succeeded",
          () => false,
        ),
      { what: "the scheduled run to succeed" },
    );
  });

  it("lists the workers", async () => {
    const { workers, problems } = await runs.workers();
    expect(workers.map(({ info, healthy }) => [info.name, healthy])).toEqual([["w", true]]);
    expect(problems).toEqual([]);
  });
});

describe("a graph's visible output", () => {
  const options = { events: ["updates", "values"] } as const;

  it.each([
    ["square", 7, { output: 49, values: [49], state: 49 }],
    ["secretive", { given: 1 }, { output: { shown: 2 }, values: [{}, { shown: 2 }], state: { shown: 2 } }],
  ] as const)("%s: is the same live, on replay and in the thread's state", async (graph, input, expected) => {
    const { runs } = coordinator;
    const request = { graph, runId: `seen-${graph}`, input, events: options.events };
    await runs.submit(request);
    const live = await collect(runs.join(request.runId, options));
    const fresh = new RunsService(coordinator);
    const later = await collect(fresh.join(request.runId, options));
    fresh.close();
    const summarize = (frames: readonly JoinFrame[]) =>
      frames.map((frame) => (frame.type === "end" ? frame.output : [frame.kind, frame.seq, frame.data]));
    expect(summarize(later)).toEqual(summarize(live));
    expect(live.at(-1)).toMatchObject({ output: expected.output });
    const values = live.flatMap((frame) => (frame.type === "event" && frame.kind === "values" ? [frame.data] : []));
    expect(values).toEqual(expected.values);
    expect((await runs.getState({ threadId: request.runId })).values).toEqual(expected.state);
  });
});

it("serves a development cluster whose processes have separate memory stores", async () => {
  const devWorker = await serveWorker({ listen: "127.0.0.1:0", graphs: [count], store: new MemorySaver() });
  const devConfig = new ClusterConfig({ topology: "coordinator-worker", workers: [formatAddress(devWorker.address)] });
  try {
    const { runs } = devConfig.coordinator(new MemorySaver());
    const { runId, threadId } = await runs.submit({ graph: "count" });
    expect((await runs.wait(runId)).output).toEqual({ log: ["one", "two"] });
    await expect(runs.submit({ graph: "count", threadId, whenBusy: "rollback" })).rejects.toMatchObject({
      code: "Unsupported",
    });
  } finally {
    await devConfig.close();
    await devWorker.close({ drainMs: 0 });
  }
});
