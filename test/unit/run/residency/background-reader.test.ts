/** Runs every background job in the US on an EU store, and records all that the store sends there. */
import { expect, test, vi } from "vitest";
import { Annotation, MemorySaver, START, StateGraph } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { type JobName, jobIntervalsMs } from "../../../../src/run/background-job.ts";
import type { Ownership, OwnershipListener } from "../../../../src/run/peer-ownership-interface.ts";
import { writeIndexedDocument } from "../../../../src/run/store/document-index.ts";
import { startJobs } from "../../../../src/scheduler/background-jobs.ts";
import { createRetentionJobs } from "../../../../src/scheduler/cleanup/retention-jobs.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import type { Saver } from "../../../../src/storage/checkpoint/saver.ts";
import { runMigrationSteps } from "../../../../src/upgrade/run-migration-steps.ts";
import { SimProcess } from "../../../simulation/cluster/simulated-cluster.ts";
import { interceptSaver } from "../../../support/faults/intercept-saver.ts";
import { TestCluster } from "../../cluster/test-cluster.ts";

const [eu, us] = ["eu-west-1", "us-east-1"];
const secret = "the diagnosis of Ada";
const input = { text: secret };
const context = { residency: { regions: ["eu"] } };
const minuteMs = 60_000;

async function setUp() {
  const graph = new StateGraph({ text: Annotation<string> })
    .addNode("work", async (_, ctx) => void (ctx.threadId === "sleeper" && (await ctx.sleep(10 * minuteMs))))
    .addNode("report", (_, ctx) => (ctx.threadId === "hooked" ? input : {}))
    .addEdge(START, "work")
    .addEdge("work", "report");
  const cluster = new TestCluster(graph.plan({ name: "g" }));
  const open = () => Object.assign(new MemorySaver({ store: cluster.world.store, region: eu }), { shared: true });
  cluster.world.open = open;
  const graphs = [cluster.plan, graph.plan({ name: "eu-only", ...context })];
  await cluster.addWorker("w", { graphs, region: eu, heartbeatMs: 20_000, leaseMs: 90_000 });
  const timeouts = { heartbeatTimeoutMs: 60_000, takeoverMs: 120_000 };
  const serve = (region: string, options: object = {}) => {
    const { coordinator, proc } = cluster.addCoordinator({ region, ...timeouts, ...options });
    const fetch = vi.fn(async () => new Response(null, { status: 503 }));
    const webhooks = { secret: `whsec_${"A".repeat(32)}`, hosts: ["hooks.example"], fetch };
    return { runs: new RunsService(coordinator, { webhooks }), coordinator, proc, fetch };
  };
  const received: string[] = [];
  const openInUs = () => {
    cluster.world.open = () => recording(open(), received);
    const saver = cluster.world.saver(new SimProcess(cluster.sim, "us"));
    cluster.world.open = open;
    return saver;
  };
  const leaks = () => received.filter((text) => text.includes(secret));
  return { cluster, serve, openInUs, received, leaks, store: open() };
}

function recording(saver: Saver, received: string[]): Saver {
  const asText = (_: string, value: unknown) => (value instanceof Uint8Array ? new TextDecoder().decode(value) : value);
  return interceptSaver(saver, async (method, args, call) => {
    const result = await call();
    received.push(`${method} ${JSON.stringify([args, result], asText)}`);
    return result;
  });
}

/** The keys that show that each job has looked for work. A new job needs a row, and EU work in the test below. */
const keysByJob: Record<JobName, string> = {
  wakeUps: "wake [",
  timers: "timer/",
  heldRuns: '"coordinator":"held"',
  childScan: '"limit":50,"strict":false',
  schedules: "due/schedule/",
  scheduleMarkers: "sweep/schedule-markers",
  cleanup: "sweep/cleanup",
  threadExpiry: "due/thread/",
  threadRetention: "sweep/threads",
  runRetention: "sweep/runs",
  webhooks: "due/webhook/",
};

test("no job fetches or changes EU work from the US, and the EU finishes it later", async () => {
  const { cluster, serve, openInUs, received, leaks } = await setUp();
  const inside = serve(eu);
  const submit = (threadId: string, more = {}) => inside.runs.submit({ graph: "g", threadId, input, context, ...more });
  await cluster.settle(submit("done"));
  // The manual admits that a webhook fetches its run's record, so only this run's result is secret.
  await cluster.settle(submit("hooked", { input: {}, webhook: "https://hooks.example/done" }));
  await cluster.settle(submit("sleeper"));
  await cluster.advance(1_000);
  await cluster.settle(submit("sleeper", { whenBusy: "hold" }));
  const runs = {
    "by-rule": { graph: "g", input, context },
    "by-graph": { graph: "eu-only", input },
    "by-thread": { graph: "g", input, threadId: "done" },
    unrestricted: { graph: "g", input: { text: "public" } },
  };
  for (const [scheduleId, run] of Object.entries(runs))
    await cluster.settle(inside.runs.putSchedule({ scheduleId, atMs: 5 * minuteMs, run }));
  await cluster.advance(1_000);
  inside.proc.kill();

  const outside = serve(us, { saver: openInUs() });
  outside.runs.startBackgroundJobs();
  const ttls = { threadTtlMs: minuteMs, runTtlMs: minuteMs, region: us };
  startJobs(createRetentionJobs(openInUs(), outside.proc.ports, ttls), "worker");
  await cluster.settle(outside.coordinator.connect());
  await cluster.advance(2_000);
  await vi.dynamicImportSettled();
  await cluster.advance(Math.max(...Object.values(jobIntervalsMs)) + minuteMs);
  expect(leaks()).toEqual([]);
  for (const key of Object.values(keysByJob))
    expect(
      received.some((text) => text.includes(key)),
      key,
    ).toBe(true);

  expect(outside.fetch).not.toHaveBeenCalled();

  const { runs: back, fetch } = serve(eu);
  const left = (await cluster.settle(back.schedules())).map(({ scheduleId, problem }) => problem ?? scheduleId);
  expect(left).toEqual(["by-graph", "by-rule", "by-thread"]);
  back.startBackgroundJobs();
  await cluster.advance(minuteMs);
  expect(await cluster.settle(back.schedules())).toEqual([]);
  await vi.waitFor(() => expect(fetch).toHaveBeenCalled());
});

test("a US peer that is handed an EU run does not fetch its input", async () => {
  const { cluster, serve, openInUs, received, leaks } = await setUp();
  cluster.world.unreachable.add("w");
  const inside = serve(eu);
  const request = cluster.request({ input: new TextEncoder().encode(JSON.stringify(input)), context });
  await cluster.settle(inside.coordinator.accept(request));
  inside.proc.kill();
  let listener: OwnershipListener | undefined;
  const ownership: Partial<Ownership> = {
    onChange: () => () => {},
    async enter(_, given) {
      listener = given;
    },
    finish() {},
  };
  const outside = serve(us, { saver: openInUs(), peer: { ownership, workerId: "us" } });
  await cluster.settle(outside.coordinator.connect());
  await cluster.advance(1_000);
  listener!.take(["r"]);
  await cluster.advance(1_000);
  expect(received.filter((text) => text.startsWith('getRun [["r"'))).not.toEqual([]);
  expect(leaks()).toEqual([]);
});

test.each(["no index entry", "an entry without a scope"])(
  "an EU schedule with %s is left to the EU after the migration",
  async (kind) => {
    const { cluster, serve, openInUs, leaks, store } = await setUp();
    const value = { scheduleId: "old", atMs: 1, nextMs: 1, run: { graph: "g", input, context } };
    const bytes = new TextEncoder().encode(JSON.stringify({ format: 1, value }));
    const write = { key: "schedule/old", version: "1", expected: null, value: bytes } as const;
    if (kind === "no index entry") await store.putDocument(write);
    else await writeIndexedDocument(store, write, { fields: { dueMs: 1 }, previous: undefined, nowMs: 0 });
    await runMigrationSteps({ saver: store, ports: systemPorts, graphs: new Map() });
    expect(await store.listDocuments({ prefix: "due/", limit: 2 })).toHaveLength(1);

    serve(us, { saver: openInUs() }).runs.startBackgroundJobs();
    await cluster.advance(2 * minuteMs);
    expect([leaks(), Boolean(await store.getDocument("schedule/old"))]).toEqual([[], true]);

    serve(eu).runs.startBackgroundJobs();
    await cluster.advance(minuteMs);
    expect(await store.getDocument("schedule/old")).toBeUndefined();
    expect(await store.listRuns({ limit: 2 })).toHaveLength(1);
  },
);
