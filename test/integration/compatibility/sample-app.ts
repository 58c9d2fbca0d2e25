/** An application that uses only the public API. The release starts its threads, and the current code finishes them. */
import * as langgraph from "@langchain/langgraph";
import { z } from "zod";
import type { Saver } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import { until } from "../../support/wait.ts";
import type { PublicApi } from "./checkout.ts";

export const region = "eu-west-1";
export const schedule = {
  scheduleId: "report",
  atMs: Date.UTC(2200, 0),
  run: { graph: "review", input: { log: ["scheduled"] } },
};
/** One value of each type that has its own encoding. */
export const richValue = {
  date: new Date(0),
  map: new Map([["a", 1n]]),
  set: new Set([1]),
  bytes: Uint8Array.of(0, 255),
};
/** Long enough to be compressed and to be stored as deltas. */
export const longLog = Array.from({ length: 100 }, (_, index) => `entry ${index} ${"x".repeat(50)}`);

export type SampleApp = ReturnType<typeof createSampleApp>;

/** With `hang`, the node `slow` never returns, which leaves a run in flight. */
export function createSampleApp(api: PublicApi, saver: Saver, { hang = false } = {}) {
  const { Annotation, StateGraph, START } = api;
  /** Side effects performed by this instance. Finished work must not appear here after a resume. */
  const effects: string[] = [];
  const perform = (name: string) => {
    effects.push(name);
    return { log: [name] };
  };
  const log = () => Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] });
  const options = { checkpointer: saver, region };

  const refund = api.tool({
    name: "refund",
    description: "Refunds an order",
    input: z.object({ order: z.string() }),
    approval: true,
    execute: ({ order }) => perform(`refund ${order}`),
  });
  const lookup = api.tool({
    name: "lookup",
    description: "Finds an order",
    input: z.object({}),
    execute: () => perform("lookup"),
  });
  const model = api.scriptedModel([api.toolCall("lookup", {}), api.toolCall("refund", { order: "7" }), "Refunded."], {
    by: "turn",
  });
  const agent = api.Agent.builder("shop")
    .llm(model)
    .tools([lookup, refund])
    .sharedLimit({ name: "model", requests: { perMinute: 6_000 } })
    .checkpoint(saver)
    .build();

  const approval = new StateGraph({ verdict: Annotation<string> })
    .addNode("ask", async (_state, ctx) => {
      await ctx.task("reserve", () => perform("reserve"));
      const failure = await ctx
        .task("notify", () => {
          perform("notify");
          throw new Error("offline");
        })
        .catch(() => "not notified");
      return { verdict: [ctx.interrupt<string>("first?"), ctx.interrupt<string>("second?"), failure].join(", ") };
    })
    .addEdge(START, "ask")
    .compile({ name: "approval" });
  const reviewBuilder = new StateGraph({ log: log(), value: Annotation<unknown>, verdict: Annotation<string> })
    .addNode("draft", () => perform("draft"))
    .addNode("approval", approval)
    .addNode("publish", () => perform("publish"))
    .addEdge(START, "draft")
    .addEdge("draft", "approval")
    .addEdge("approval", "publish");
  const keys = new api.KeyRing([{ id: "test", key: new Uint8Array(32).fill(7) }]);

  // A faster clock shortens the wait for the dead process's lease.
  const speed = hang ? 1 : 5;
  const ports = {
    ...systemPorts,
    clock: { ...systemPorts.clock, monotonicMs: () => systemPorts.clock.monotonicMs() * speed },
    timers: { after: (ms: number, callback: () => void) => systemPorts.timers.after(ms / speed, callback) },
  };
  const fanOut = new StateGraph({ log: log() })
    .addNode("plan", () => perform("plan"))
    .addNode("fast", () => perform("fast"))
    .addNode("slow", ({ item }: { item: string }) => (hang ? new Promise<never>(() => {}) : perform(`slow ${item}`)))
    .addNode("join", () => perform("join"))
    .addEdge(START, "plan")
    .addEdge("plan", "fast")
    .addConditionalEdges("plan", () => [new api.Send("slow", { item: "a" })], ["slow"])
    .addEdge(["fast", "slow"], "join")
    .compile({ ...options, name: "fan-out", ports });

  const essay = api.entrypoint({ name: "essay", checkpointer: saver }, async (topic: string, ctx) => {
    await ctx.task("write", () => perform("write"));
    return `${topic}: ${ctx.interrupt<string>("print?")}`;
  });

  const langgraphSaver = new api.AgentmaticSaver(saver);
  const langgraphGraph = new langgraph.StateGraph(langgraph.Annotation.Root({ text: langgraph.Annotation<string> }))
    .addNode("ask", ({ text }) => ({ text: `${text} ${langgraph.interrupt("name?")}` }))
    .addEdge(langgraph.START, "ask")
    .compile({ checkpointer: langgraphSaver });

  return {
    effects,
    keys,
    agent,
    fanOut,
    essay,
    langgraphSaver,
    langgraphGraph,
    review: reviewBuilder.compile({ ...options, name: "review" }),
    encryptedReview: reviewBuilder.compile({
      ...options,
      name: "review",
      checkpointer: api.compressed(api.encrypted(saver, { keys })),
    }),
  };
}

/** Starts a worker and a coordinator in this process. */
export async function startCluster(api: PublicApi, saver: Saver, { review }: SampleApp) {
  const worker = await api.serveWorker({ listen: "127.0.0.1:0", graphs: [review], store: saver, region });
  const config = new api.ClusterConfig({
    topology: "coordinator-worker",
    workers: [`127.0.0.1:${worker.address.port}`],
    region,
  });
  const coordinator = config.coordinator(saver);
  return {
    runs: coordinator.runs,
    async [Symbol.asyncDispose]() {
      await coordinator.close();
      await worker.close();
    },
  };
}

/** Leaves one interrupted thread of each kind, and a schedule. */
export async function writeInterruptedThreads(api: PublicApi, saver: Saver): Promise<void> {
  const app = createSampleApp(api, saver);
  // The worker has no keys, so it would refuse to start once the encrypted thread is waiting.
  await using cluster = await startCluster(api, saver, app);
  await app.agent.invoke("Refund order 7.", { threadId: "agent" });
  await app.essay.invoke("cats", { threadId: "functional" });
  await app.langgraphGraph.invoke({ text: "hello" }, { configurable: { thread_id: "langgraph" } });
  await app.langgraphSaver.release();
  for (const [threadId, graph] of [
    ["eu", app.review],
    ["encrypted", app.encryptedReview],
  ] as const) {
    await graph.invoke(
      { log: longLog, value: richValue },
      { threadId, runId: `${threadId}-1`, residency: { regions: [region] } },
    );
    await graph.invoke(new api.Command({ resume: "yes" }), { threadId, runId: `${threadId}-2` });
  }
  await cluster.runs.submit({ graph: "review", threadId: "cluster", runId: "cluster-1", input: { log: [] } });
  await cluster.runs.wait("cluster-1");
  await cluster.runs.putSchedule(schedule);
}

/** Leaves a run in the middle of a superstep, with one of two tasks finished. The run holds its lease until the process exits. */
export async function writeInFlightRun(api: PublicApi, saver: Saver): Promise<void> {
  const { fanOut } = createSampleApp(api, saver, { hang: true });
  fanOut.invoke({ log: [] }, { threadId: "in-flight", runId: "in-flight-1" }).catch(() => {});
  await until(async () => (await saver.get("in-flight", ""))?.writes.some(({ taskId }) => taskId.endsWith("|fast")), {
    what: "the fast task's result to be stored",
    timeoutMs: 60_000,
  });
}

/** Reads the histories and run records as an application sees them, as plain JSON. */
export async function readHistories(api: PublicApi, saver: Saver): Promise<object> {
  const app = createSampleApp(api, saver);
  const views: unknown[] = [await saver.listRuns({ limit: 100 })];
  const graphs = { agent: app.agent.graph, eu: app.review, encrypted: app.encryptedReview, "in-flight": app.fanOut };
  for (const [threadId, graph] of Object.entries(graphs)) {
    for await (const snapshot of graph.getStateHistory({ threadId })) views.push(snapshot);
  }
  const toJson = (_key: string, value: unknown) =>
    value instanceof Uint8Array ? Buffer.from(value).toString("base64") : value;
  return JSON.parse(JSON.stringify(views, toJson));
}

/** Lists the JSON field names of the stored documents: schedules, rate limits, residency rules and audit records. */
export async function listDocumentFields(saver: Saver): Promise<string[]> {
  const fields = new Set<string>();
  const prefixes = ["evidence/", "limit/", "residency/", "schedule/"];
  const pages = await Promise.all(prefixes.map((prefix) => saver.listDocuments({ prefix, limit: 100 })));
  for (const { key, value } of pages.flat()) {
    for (const [, name] of Buffer.from(value)
      .toString()
      .matchAll(/"([A-Za-z]+)":/g))
      fields.add(`${key.split("/")[0]} ${name}`);
  }
  return [...fields].sort();
}
