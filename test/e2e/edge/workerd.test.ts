import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { ClusterConfig } from "../../../adapters/cluster/mod.ts";
import { connectRuns, overFetch } from "../../../adapters/edge/mod.ts";
import { serveWorker } from "../../../adapters/node/mod.ts";
import { UpstashSaver } from "../../../adapters/redis/upstash.ts";
import { CompiledGraph } from "../../../src/mod.ts";
import type { JoinedEvent, RunsApi } from "../../../src/run/api/runs-api.ts";
import { RestProxy } from "../../support/redis/redis-rest.ts";
import { sharedRedis } from "../../support/redis.ts";
import { bundleHandler, startWorkerd, type Workerd } from "../../support/runtimes/workerd.ts";
import { until } from "../../support/wait.ts";
import { trip } from "./app.ts";

/** Coordinators use this token. */
const token = "work-work-work-work";
const readerToken = "read-and-run-and-read";
let code: string;
let redis: RestProxy;
const started: Workerd[] = [];

async function startEdgeWorker(program = code, extraEnv: Readonly<Record<string, string>> = {}, date?: string) {
  const env = {
    UPSTASH_REDIS_REST_URL: redis.url,
    UPSTASH_REDIS_REST_TOKEN: redis.token,
    TOKENS: `app ${token} work\nweb ${readerToken} read,run`,
    TOKEN: token,
    ...extraEnv,
  };
  const instance = await startWorkerd(program, env, { compatibilityDate: date });
  started.push(instance);
  return instance;
}

beforeAll(async () => {
  code = await bundleHandler(join(import.meta.dirname, "app.ts"));
  redis = await RestProxy.start(await sharedRedis());
});

afterAll(async () => {
  for (const instance of started) await instance[Symbol.asyncDispose]();
  await redis?.[Symbol.asyncDispose]();
});

const input = { place: "Rome", stepMs: 200 };
const question = "Shall we go to Rome?";

/** Returns the run's events and its final frame. */
async function follow(runs: RunsApi, runId: string) {
  const events: JoinedEvent[] = [];
  for await (const frame of runs.join(runId, { events: ["updates", "custom"] })) {
    if (frame.type === "end") return { events, ...frame };
    events.push(frame);
  }
  throw new Error("The stream closed without an end frame.");
}

const nodes = (events: readonly JoinedEvent[]) =>
  events.filter(({ kind }) => kind === "updates").map(({ node }) => node);

describe("a handler in workerd", () => {
  let url: string;
  beforeAll(async () => {
    ({ url } = await startEdgeWorker());
  });

  test.each(["connect", "grpc-web"] as const)("runs, streams and resumes a graph over %s", async (protocol) => {
    const runs = connectRuns(url, { protocol, token: readerToken });
    const { runId, threadId } = await runs.submit({ graph: "trip", input });
    const { events, run, interrupts } = await follow(runs, runId);
    expect(run).toMatchObject({ status: "interrupted", attempt: 1, history: [] });
    expect(interrupts).toMatchObject([{ value: question }]);
    expect(nodes(events)).toEqual(["pack", "book", "go"]);
    const next = await runs.resume({ threadId, answer: "yes" });
    const { output } = await runs.wait(next.runId);
    expect(output).toEqual({ ...input, log: ["pack", "book", "go", "yes"] });
  });

  test("accepts JSON and streams server-sent events in emission order", async () => {
    const headers = { accept: "text/event-stream", authorization: `Bearer ${readerToken}` };
    const response = await fetch(`${url}/runs`, {
      method: "POST",
      headers,
      body: JSON.stringify({ graph: "trip", input }),
    });
    const text = await response.text();
    expect(text.match(/^event: .*$/gm)).toEqual([
      ...Array(3).fill(["event: custom", "event: custom", "event: updates"]).flat(),
      "event: end",
    ]);
  });

  test("executes a run that no reader joins", async () => {
    const runs = connectRuns(url, { token: readerToken });
    const { runId } = await runs.submit({ graph: "trip", input });
    await until(async () => (await runs.get(runId)).status === "interrupted", {
      what: "the run to interrupt",
      everyMs: 100,
    });
  });

  test("continues a run after its reader disconnects", async () => {
    const runs = connectRuns(url, { token: readerToken });
    const { runId } = await runs.submit({ graph: "trip", input });
    for await (const _first of runs.join(runId)) break;
    await until(async () => (await runs.get(runId)).status === "interrupted", {
      what: "the run to interrupt",
      everyMs: 100,
    });
    expect(await runs.get(runId)).toMatchObject({ attempt: 1 });
  });

  test("serves health probes and authenticated metrics", async () => {
    expect(await (await fetch(`${url}/healthz`)).json()).toEqual({ ok: true });
    expect(await (await fetch(`${url}/readyz`)).json()).toEqual({ ok: true });
    expect((await fetch(`${url}/metrics`)).status).toBe(401);
    const metrics = await fetch(`${url}/metrics`, { headers: { authorization: `Bearer ${readerToken}` } });
    expect(await metrics.text()).toMatch(/^agentmatic_runs_total\{status="succeeded",graph="trip"\} \d+$/m);
  });

  test("accepts only coordinators whose token has the work permission", async () => {
    const anonymous = overFetch().dial(url);
    await expect(anonymous.describe()).rejects.toMatchObject({ code: "Unauthenticated" });
    const reader = overFetch({ token: readerToken }).dial(url);
    await expect(reader.describe()).rejects.toMatchObject({ code: "PermissionDenied" });
    const authorized = overFetch({ token }).dial(url);
    expect(await authorized.describe()).toMatchObject({
      worker: { region: "eu-west-1", graphs: [{ name: "trip" }, { name: "free" }] },
    });
  });
});

test.each([
  ["works if the runtime has AsyncLocalStorage", "2026-11-01", { status: "interrupted" }],
  [
    "fails with an explanation otherwise",
    undefined,
    { status: "failed", error: { message: expect.stringContaining("nodejs_compat") } },
  ],
])("the standalone interrupt() %s", async (_, date, outcome) => {
  const runs = connectRuns((await startEdgeWorker(code, {}, date)).url, { token: readerToken });
  const { runId } = await runs.submit({ graph: "free" });
  expect((await runs.wait(runId)).run).toMatchObject(outcome);
});

test("the run and its reader fail over to another process after a kill", async () => {
  const [first, second] = [await startEdgeWorker(), await startEdgeWorker()];
  const runs = connectRuns([first.url, second.url], { token: readerToken });
  const { runId } = await runs.submit({ graph: "trip", input: { ...input, stepMs: 500 } });
  const events: JoinedEvent[] = [];
  for await (const frame of runs.join(runId, { events: ["updates"] })) {
    if (frame.type === "end") expect(frame.run).toMatchObject({ status: "interrupted", attempt: 2 });
    else events.push(frame);
    if (events.length === 1) await first.child.kill();
  }
  expect(nodes(events)).toEqual(["pack", "book", "go"]);
});

test("a Node application runs its graph on edge workers and survives the loss of one", async () => {
  const workers = [await startEdgeWorker(), await startEdgeWorker()];
  const store = new UpstashSaver({ url: redis.url, token: redis.token });
  await using config = new ClusterConfig({
    topology: "coordinator-worker",
    transport: overFetch({ token }),
    workers: workers.map(({ url }) => url),
  });
  const graph = new CompiledGraph(trip.plan, { checkpointer: store, cluster: config });
  const runs = Array.from({ length: 4 }, (_, index) =>
    graph.invoke({ ...input, stepMs: 600 }, { configurable: { thread_id: `edge-${index}` } }),
  );
  await until(
    () =>
      config
        .coordinator(store)
        .workers()
        .every(({ active }) => active > 0),
    { what: "runs on both" },
  );
  await workers[0]!.child.kill();
  for (const state of await Promise.all(runs)) expect(state.log).toEqual(["pack", "book", "go"]);
});

test("a handler without graphs dispatches to Node workers over HTTP/1.1 and to edge workers", async () => {
  const graphs = [trip];
  const store = new UpstashSaver({ url: redis.url, token: redis.token });
  const node = await serveWorker({ listen: "127.0.0.1:0", graphs, store });
  const edge = await startEdgeWorker();
  const app = await bundleHandler(join(import.meta.dirname, "coordinator-app.ts"));
  for (const url of [`http://127.0.0.1:${node.address.port}`, edge.url]) {
    const runs = connectRuns((await startEdgeWorker(app, { WORKERS: url })).url);
    const { runId } = await runs.submit({ graph: "trip", input });
    const { events, run } = await follow(runs, runId);
    expect(run).toMatchObject({ status: "interrupted", attempt: 1 });
    expect(nodes(events)).toEqual(["pack", "book", "go"]);
  }
  await node.close();
});
