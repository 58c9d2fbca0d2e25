/** Timelines, graph descriptions and cluster activity through the runs API of a Raft peer. */
import { mkdtemp, rm } from "node:fs/promises";
import { get } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { FakeListChatModel } from "@langchain/core/utils/testing";
import * as langgraph from "@langchain/langgraph";
import { afterAll, beforeAll, expect, it, vi } from "vitest";
import { z } from "zod";
import { connectRuns, dataApiOf } from "../../../../adapters/cluster/mod.ts";
import { fromLangGraph } from "../../../../adapters/langgraph/mod.ts";
import { serveWorker } from "../../../../adapters/node/mod.ts";
import { Agent, Annotation, END, START, StateGraph, tool } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import type { RunsApi, SubmitRequest } from "../../../../src/run/api/runs-api.ts";
import type { Timeline } from "../../../../src/run/api/timeline-and-graph-api.ts";
import { scopeRunsToTenant } from "../../../../src/run/auth/tenant-isolation.ts";
import { regionHeader } from "../../../../src/run/residency/cross-zone/redacted-runs-api.ts";
import { scriptedModel, toolCall } from "../../../../src/testing/mod.ts";
import { freeAddresses } from "../../../support/free-port.ts";

const countdown = new StateGraph({ left: Annotation<number>() })
  .addNode(
    "tick",
    ({ left = 0 }) => {
      if (left < 0) throw new Error("negative");
      return { left: left - 1 };
    },
    { retryPolicy: { maxAttempts: 2, initialInterval: 1, retryOn: () => true } },
  )
  .addEdge(START, "tick")
  .addConditionalEdges("tick", ({ left }) => (left ? "tick" : END), ["tick", END])
  .compile({ name: "countdown" });
const agent = Agent.builder("agent")
  .llm(scriptedModel([toolCall("ping", {}), "done"], { usage: { inputTokens: 7, outputTokens: 3 } }))
  .tools([tool({ name: "ping", description: "Pings", input: z.object({}), execute: () => "pong" })])
  .build();
const hosted = new langgraph.StateGraph(langgraph.MessagesAnnotation)
  .addNode("reply", async (_state, config) => ({
    messages: [await new FakeListChatModel({ responses: ["hi"] }).invoke("hello", config)],
  }))
  .addEdge(langgraph.START, "reply");

const team = new StateGraph({ left: Annotation<number>() })
  .addNode("count", countdown)
  .addNode("ask", async () => void (await agent.invoke("hello")))
  .addNode("idle", () => ({}))
  .addEdge(START, "count")
  .addEdge(START, "ask")
  .addEdge(START, "idle")
  .compile({ name: "team" });
const wrapper = new langgraph.StateGraph(langgraph.MessagesAnnotation)
  .addNode("inner", hosted.compile({ name: "writer" }))
  .addEdge(langgraph.START, "inner");
const parent = new StateGraph({ left: Annotation<number>() })
  .addNode("spread", async (_state, ctx) => {
    await ctx.runChild(countdown, { left: 1 });
    // A parent that read this child's error would adopt its rule.
    await ctx.startChild(countdown, { left: -1 }, { residency: "eu-west-1", detached: true });
  })
  .addEdge(START, "spread")
  .compile({ name: "parent" });
const blocked = new StateGraph({ asks: Annotation<boolean>() })
  .addNode("wait", async ({ asks }, ctx) => void (asks ? ctx.interrupt("Proceed?") : await ctx.waitForSignal("go")))
  .addEdge(START, "wait")
  .compile({ name: "blocked" });
const manager = new StateGraph({ asks: Annotation<boolean>(), awaits: Annotation<boolean>() })
  .addNode("delegate", async ({ asks = false, awaits }, ctx) => {
    const child = await ctx.startChild(blocked, { asks }, { detached: true });
    if (awaits) await ctx.waitForChild(child);
  })
  .addEdge(START, "delegate")
  .compile({ name: "manager" });
const stuckStarted = Promise.withResolvers<void>();
const stuck = new StateGraph({ left: Annotation<number>() })
  .addNode("hang", () => new Promise<never>(() => stuckStarted.resolve()))
  .addEdge(START, "hang")
  .compile({ name: "stuck" });

const stack = new AsyncDisposableStack();
let runs: RunsApi;
let listen: string;

beforeAll(async () => {
  const folder = await mkdtemp(join(tmpdir(), "agentmatic-timeline-"));
  stack.defer(() => rm(folder, { recursive: true, force: true }));
  listen = (await freeAddresses(1))[0]!;
  const worker = await serveWorker({
    listen,
    name: "dublin",
    region: "eu-west-1",
    store: `sqlite://${folder}/runs.db?region=eu-west-1`,
    graphs: [
      countdown,
      agent,
      fromLangGraph(hosted.compile(), { name: "hosted" }),
      team,
      parent,
      stuck,
      blocked,
      manager,
      fromLangGraph(wrapper.compile(), { name: "wrapper" }),
    ],
    drainMs: 0,
    peer: { peers: [listen], dataDir: join(folder, "raft"), console: true },
  });
  stack.defer(async () => void (await worker.close()));
  runs = stack.adopt(connectRuns(listen), async (client) => void (await client.close()));
  await vi.waitFor(() => runs.submit({ graph: "countdown", input: { left: 1 } }), { timeout: 20_000 });
});
afterAll(() => stack.disposeAsync());

async function timelineOf(request: SubmitRequest, api = runs): Promise<Timeline> {
  const { runId } = await api.submit(request);
  await api.wait(runId);
  return await dataApiOf(api).getTimeline({ runId });
}

const spansOf = ({ steps }: Timeline) => steps.flatMap(({ spans }) => spans);

it("lists only the run's own steps, with its worker, and continues after a cursor", async () => {
  const first = await timelineOf({ graph: "countdown", runId: "first", threadId: "t", input: { left: 20 } });
  const second = await timelineOf({ graph: "countdown", threadId: "t", input: { left: 2 } });
  expect(spansOf(first)).toHaveLength(20);
  expect(second.steps.map(({ nodes }) => nodes)).toEqual([[], ["tick"], ["tick"]]);
  expect(second.steps[0]?.attempt).toMatchObject({ attempt: 1, workerName: "dublin", region: "eu-west-1" });
  const rest = await dataApiOf(runs).getTimeline({ runId: "first", after: first.steps.length - 1 });
  expect(rest).toEqual({ ...first, steps: first.steps.slice(-1), progress: "ended" });
});

it("records the retries of the step in which a run fails", async () => {
  const timeline = await timelineOf({ graph: "countdown", input: { left: -1 } });
  expect(spansOf(timeline)).toMatchObject([{ kind: "try" }, { kind: "node", name: "tick", outcome: "failed" }]);
  const { activity = [], leader, workers } = await runs.workers();
  expect(activity.reduce((sum, { failed }) => sum + failed, 0)).toBe(1);
  expect([leader, workers[0]?.info.runtime]).toEqual([listen, expect.stringMatching(/^node /)]);
});

it("records the calls of agents and hosted LangGraph.js graphs", async () => {
  const input = { messages: [{ role: "user", content: "hello" }] };
  const calls = spansOf(await timelineOf({ graph: "agent", input })).filter(({ kind }) => kind !== "node");
  const model = { kind: "model", name: "scripted", inputTokens: 7, outputTokens: 3 };
  expect(calls).toMatchObject([model, { kind: "tool", name: "ping", node: "tools" }, model]);
  const timeline = await timelineOf({ graph: "hosted", input });
  expect(spansOf(timeline)).toMatchObject([{ kind: "model", outcome: "ok" }]);
  expect(timeline.steps.at(-1)?.nodes).toEqual(["reply"]);
});

it.each(["sync", "exit"] as const)(
  "names the subgraph of each parallel span with durability %s",
  async (durability) => {
    const spans = spansOf(await timelineOf({ graph: "team", input: { left: 2 }, settings: { durability } }));
    const namesIn = (graph?: string, node?: string) =>
      spans
        .filter((span) => span.graph === graph && span.ns?.split(":")[0] === node)
        .map(({ name }) => name)
        .sort();
    expect(namesIn()).toEqual(["ask", "count", "idle"]);
    expect(namesIn("countdown", "count")).toEqual(["tick", "tick"]);
    expect(namesIn("agent", "ask")).toEqual(["agent", "agent", "ping", "scripted", "scripted", "tools"]);
  },
);

it("records the nodes and calls of a hosted graph's subgraph", async () => {
  const inWriter = { graph: "writer", ns: expect.stringMatching(/^inner:[^|]+$/) };
  expect(spansOf(await timelineOf({ graph: "wrapper", input: { messages: [] } }))).toMatchObject([
    { kind: "model", node: "reply", ...inWriter },
    { kind: "node", name: "reply", ...inWriter },
  ]);
});

it("records when a queued or running run was cancelled", async () => {
  for (const runId of ["running", "queued"]) await runs.submit({ graph: "stuck", threadId: "stuck", runId });
  await stuckStarted.promise;
  for (const runId of ["queued", "running"]) {
    const beforeMs = Date.now();
    await runs.cancel(runId);
    await runs.wait(runId);
    expect((await dataApiOf(runs).getTimeline({ runId })).endedAtMs).toBeGreaterThanOrEqual(beforeMs);
  }
});

it("returns the residency record, and withholds the timeline from other regions", async () => {
  const context = { residency: { regions: ["eu-west-1"] } };
  const { residency } = await timelineOf({ graph: "countdown", runId: "eu", input: { left: 1 }, context });
  expect(residency).toMatchObject({ regions: ["eu-west-1"], problem: "" });
  expect(residency?.entries.at(-1)).toMatchObject({ event: "ended", region: "eu-west-1" });
  const statusFrom = async (region: string) => {
    const headers = { "content-type": "application/json", [regionHeader]: region };
    const url = `http://${listen}/agentmatic.v1.RunService/GetTimeline`;
    return (await fetch(url, { method: "POST", headers, body: '{"runId":"eu"}' })).ok;
  };
  expect([await statusFrom("eu-west-1"), await statusFrom("us-east-1")]).toEqual([true, false]);
});

it("hides other tenants' runs and worker names from a tenant", async () => {
  const tenant = (name: string) => scopeRunsToTenant(runs, name, systemPorts.ids);
  const { steps } = await timelineOf({ graph: "countdown", runId: "own", input: { left: 1 } }, tenant("acme"));
  expect(steps[0]?.attempt).toMatchObject({ workerName: "", region: "eu-west-1" });
  for (const runId of ["own", "acme/own"]) {
    await expect(dataApiOf(tenant("globex")).getTimeline({ runId })).rejects.toMatchObject({ code: "NotFound" });
  }
});

it("lists a run's children as their tenant, an operator and another region may see them", async () => {
  const acme = scopeRunsToTenant(runs, "acme", systemPorts.ids);
  await acme.submit({ graph: "parent", runId: "p" });
  const { runId } = (await acme.wait("p")).run;
  const { listChildren } = dataApiOf(acme);
  await expect.poll(async () => (await listChildren({ runId })).counts.failed).toBe(1);
  const first = await listChildren({ runId, limit: 1 });
  expect(first).toMatchObject({
    counts: { total: 2, succeeded: 1, failed: 1 },
    children: [{ status: "succeeded", region: "eu-west-1", run: { parentRunId: "p" } }],
  });
  expect(first.children[0]).not.toHaveProperty("workerName");
  expect(await acme.get(first.children[0]!.runId)).toEqual(first.children[0]!.run);
  expect((await listChildren({ runId, after: first.next })).children).toMatchObject([{ status: "failed" }]);
  for (const bad of [{ after: "x" }, { after: "9" }, { limit: 201 }, { statuses: ["done" as never] }])
    await expect(listChildren({ runId, ...bad })).rejects.toMatchObject({ code: "InvalidArgument" });
  const readFrom = async (region: string) => {
    const headers = { [regionHeader]: region };
    return await (await fetch(`http://${listen}/runs/acme%2Fp/children?status=failed`, { headers })).text();
  };
  expect(await readFrom("eu-west-1")).toMatch(/negative.*dublin/);
  const abroad = await readFrom("us-east-1");
  expect(JSON.parse(abroad).children).toMatchObject([{ status: "failed" }]);
  expect(abroad).not.toMatch(/negative|dublin/);
});

it("shows a tenant the structure of only the graphs that it has run", async () => {
  const [own, other] = ["initech", "hooli"].map((tenant) => scopeRunsToTenant(runs, tenant, systemPorts.ids));
  await own!.wait((await own!.submit({ graph: "countdown", input: { left: 1 } })).runId);
  const all = await dataApiOf(runs).listGraphs({});
  const hide = ({ subgraphs: _subgraphs, ...graph }: (typeof all)[number]) => ({ ...graph, nodes: [], edges: [] });
  expect(await dataApiOf(own!).listGraphs({})).toEqual(
    all.map((graph) => (graph.name === "countdown" ? graph : hide(graph))),
  );
  expect(await dataApiOf(other!).listGraphs({})).toEqual(all.map(hide));
});

it("describes native and hosted graphs", async () => {
  const edges = [
    { source: START, target: "tick", conditional: false },
    { source: "tick", target: "tick", conditional: true },
    { source: "tick", target: END, conditional: true },
  ];
  expect(await dataApiOf(runs).listGraphs({})).toMatchObject([
    { name: "agent", inputs: expect.arrayContaining(["messages"]) },
    { name: "blocked" },
    { name: "countdown", current: true, nodes: ["tick"], edges, inputs: ["left"] },
    { name: "hosted", nodes: ["reply"], inputs: ["messages"] },
    { name: "manager" },
    { name: "parent" },
    { name: "stuck" },
    { name: "team", subgraphs: [{ path: "count", edges }] },
    { name: "wrapper", subgraphs: [{ path: "inner", edges: [{ source: START, target: "reply" }, { target: END }] }] },
  ]);
});

it.each([
  ["/console", "rebound.example", 403],
  ["/runs", "rebound.example", 403],
  ["/runs", "localhost", 200],
  ["/console/assets/..%2f..%2fpackage.json", "localhost", 404],
])("answers %s for the Host header %s with %i", async (path, host, status) => {
  const received = new Promise((resolve, reject) => {
    get(`http://${listen}${path}`, { headers: { host } }, (response) => resolve(response.resume().statusCode)).on(
      "error",
      reject,
    );
  });
  expect(await received).toBe(status);
});

it("lists each question once in the inbox, and searches runs without their children", async () => {
  const api = scopeRunsToTenant(runs, "office", systemPorts.ids);
  const data = dataApiOf(api);
  const inputs = { relays: { asks: true, awaits: true }, waits: { awaits: true }, leaves: { asks: true } };
  for (const [id, input] of Object.entries(inputs))
    await api.submit({ graph: "manager", runId: id, threadId: id, input });
  const expectThreads = (inbox: boolean, expected: string[]) =>
    vi.waitFor(async () => {
      const { threads } = await data.searchThreads({ statuses: ["interrupted"], inbox });
      expect(threads.map(({ threadId }) => threadId.replace(/~.*/, " child")).sort()).toEqual(expected);
    }, 30_000);
  await expectThreads(false, ["leaves child", "relays", "relays child", "waits", "waits child"]);
  await expectThreads(true, ["leaves child", "relays"]);
  await api.cancel("relays");
  await expectThreads(true, ["leaves child", "relays child"]);
  const findWaiting = async (reason: "child" | "signal") =>
    (await data.searchRuns({ waitingFor: [reason] })).runs.map(({ threadId }) => threadId.replace(/~.*/, " child"));
  expect([await findWaiting("child"), await findWaiting("signal")]).toEqual([["waits"], ["waits child"]]);
  await expect(findWaiting("godot" as never)).rejects.toMatchObject({ code: "InvalidArgument" });
  const found = await data.searchRuns({ excludeChildren: true });
  expect(new Set(found.runs.map(({ threadId }) => threadId))).toEqual(new Set(Object.keys(inputs)));
}, 90_000);
