/** How a coordinator wakes paused runs, in virtual time (P36, P37). */
import { expect, onTestFinished, test, vi } from "vitest";
import type { CoordinatorOptions } from "../../../../src/cluster/coordinator/options.ts";
import { END, MemorySaver, type NodeContext, START, StateGraph } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { auditRun } from "../../../../src/run/residency/audit/audit-runs.ts";
import { anyone, pastAttempts } from "../../../../src/run/run-record.ts";
import type { RunEnd, ToCoordinator } from "../../../../src/run/worker-protocol-types.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { decodeValue, encodeValue } from "../../../../src/storage/checkpoint/codec/state-codec.ts";
import { interceptSaver } from "../../../support/faults/intercept-saver.ts";
import { collectEvents, listChannel, TestCluster } from "../test-cluster.ts";

const napMs = 20_000;
const nap = (ctx: NodeContext) => ctx.sleep(napMs);

function setup(work: (ctx: NodeContext) => unknown = nap, region = "", rounds = 1) {
  const graph = new StateGraph({ log: listChannel() })
    .addNode("work", async (_, ctx) => ({ log: [String(await work(ctx))] }))
    .addEdge(START, "work");
  if (rounds > 1) graph.addConditionalEdges("work", ({ log }) => ((log as unknown[]).length < rounds ? "work" : END));
  const cluster = new TestCluster(graph.plan({ name: "job" }));
  const { world } = cluster;
  const calls: string[] = [];
  /** Runs after the store has applied a call. */
  const hooks = { after: (_method: string, _result: unknown): unknown => undefined };
  world.open = () =>
    interceptSaver(
      Object.assign(new MemorySaver({ store: world.store, region }), { shared: true }),
      async (method, _, call) => {
        const result = await call();
        calls.push(method);
        await hooks.after(method, result);
        return result;
      },
    );
  const serve = (options: Partial<CoordinatorOptions> = {}) => {
    const { coordinator, proc } = cluster.addCoordinator({ region, ...options });
    const runs = new RunsService(coordinator);
    void coordinator.connect();
    runs.startTimers();
    onTestFinished(() => runs.close());
    return { coordinator, proc, runs };
  };
  /** Starts a worker that offers its claims, as an app's own does. */
  const serveWithOwnWorker = async (slots?: number) => {
    const { worker } = await cluster.addWorker("w0", { slots });
    const { endpoint } = worker;
    const dial = () => ({
      describe: endpoint.describe.bind(endpoint),
      link: endpoint.link.bind(endpoint),
      execute: endpoint.execute.bind(endpoint),
      offerClaim: (name: string) => worker.offerClaim(name),
      close: async () => {},
    });
    return serve({ dialer: { dial } });
  };
  const reaches = (status: string, runId = "r", limitMs?: number) =>
    cluster.until(() => world.store.runs.get(runId)?.state.status === status, limitMs);
  return { cluster, calls, hooks, serve, serveWithOwnWorker, reaches };
}

const hasWoken = (method: string, result: unknown) => method === "wake" && (result as { runs: [] }).runs.length > 0;

test("a separate worker's end frame tells the coordinator when to wake the run, and no one reads it meanwhile", async () => {
  const { cluster, calls, serve, reaches } = setup();
  await cluster.addWorker("w0");
  const { coordinator } = serve();
  const { dueMs } = await cluster.settle(coordinator.start(cluster.request()).then(({ end }) => end));
  calls.length = 0;
  await cluster.advance(dueMs! - cluster.sim.nowMs - 1);
  expect(calls).not.toContain("getRun");
  expect(cluster.runState()).toMatchObject({ attempt: 1, pause: { dueMs } });

  expect(await reaches("succeeded", "r", 200)).toBe(true);
  expect(cluster.runState()).toMatchObject({ attempt: 2, history: [] });
  // The crash quarantine would read the record.
  expect(calls).not.toContain("getRun");
});

test("a signal that arrives between the claim and the pause wakes the run at once", async () => {
  const { cluster, serve, reaches } = setup(async (ctx) => {
    await ctx.task("work", () => sleep(ctx.ports.timers, 1_000));
    return await ctx.waitForSignal("go");
  });
  const { proc } = await cluster.addWorker("w0");
  const { coordinator, runs } = serve();
  await cluster.settle(coordinator.start(cluster.request()));
  await cluster.advance(500);
  const paused = Promise.withResolvers<void>();
  cluster.world.onCall = (caller, method) => {
    if (caller !== proc || method !== "commit") return;
    cluster.world.onCall = () => {};
    // The commit reaches the store only after the signal.
    cluster.world.failOnce(proc, "commit");
    proc.pause();
    paused.resolve();
  };
  await cluster.settle(paused.promise);
  await cluster.settle(runs.api.signal({ threadId: "t", name: "go" }));
  proc.resume();

  expect(await reaches("succeeded", "r", 1_000)).toBe(true);
});

test("an app's own worker gets its claim with the wake-up", async () => {
  const { cluster, calls, serveWithOwnWorker, reaches } = setup();
  const { coordinator } = await serveWithOwnWorker();
  await cluster.settle(coordinator.start(cluster.request()).then(({ end }) => end));
  calls.length = 0;

  expect(await reaches("succeeded")).toBe(true);
  expect(calls).not.toContain("claim");
});

test("more due runs than slots all wake, and none counts as lost", async () => {
  const { cluster, serveWithOwnWorker } = setup((ctx) => ctx.sleep(napMs - ctx.ports.clock.wallMs()));
  const { coordinator } = await serveWithOwnWorker(4);
  const runIds = Array.from({ length: 40 }, (_, index) => `r${index}`);
  await cluster.settle(
    Promise.all(runIds.map((runId) => coordinator.start(cluster.request({ runId, threadId: runId })))),
  );

  await cluster.advance(napMs + 2_000);

  expect(runIds.map((runId) => cluster.runState(runId))).toMatchObject(
    runIds.map(() => ({ status: "succeeded", attempt: 2 })),
  );
});

test("a caller that joins while the wake-up's response is on its way does not make the attempt look lost", async () => {
  const { cluster, serveWithOwnWorker, hooks } = setup();
  const { coordinator } = await serveWithOwnWorker();
  await cluster.settle(coordinator.start(cluster.request()).then(({ end }) => end));
  const joined = Promise.withResolvers<RunEnd>();
  hooks.after = (method, result) => {
    if (!hasWoken(method, result)) return;
    joined.resolve(coordinator.join("r").then(({ end }) => end));
    // Virtual time stands still during a store call, so the response is delayed by releasing that hold.
    cluster.sim.activeStoreCalls--;
    return cluster.sim.sleep(100).then(() => cluster.sim.activeStoreCalls++);
  };

  expect(await cluster.settle(joined.promise)).toMatchObject({ status: "succeeded", attempt: 2 });
});

test.each(["a separate worker", "its own worker"])(
  "recovery finds a wake-up for %s whose response was lost",
  async (kind) => {
    const { cluster, serve, serveWithOwnWorker, hooks, reaches } = setup();
    if (kind === "a separate worker") await cluster.addWorker("w0");
    const { coordinator } = kind === "its own worker" ? await serveWithOwnWorker() : serve();
    const lose = vi.fn(() => Promise.reject(new Error("connection reset")));
    hooks.after = (method, result) => hasWoken(method, result) && lose();
    await cluster.settle(coordinator.start(cluster.request()));

    expect(await reaches("succeeded")).toBe(true);
    expect(lose).toHaveBeenCalledOnce();
  },
);

test.each(["arrives late", "is lost with its worker"])(
  "a run wakes although the end frame of its pause %s",
  async (fate) => {
    const { cluster, serve, reaches } = setup(async (ctx) => {
      ctx.stream("start");
      return await ctx.waitForSignal("go");
    });
    const { proc, worker } = await cluster.addWorker("w0");
    const release = Promise.withResolvers<void>();
    async function* holdPause(frames: AsyncIterable<ToCoordinator>) {
      for await (const frame of frames) {
        if (frame.type === "end" && frame.status === "interrupted") await release.promise;
        yield frame;
      }
    }
    const link = worker.endpoint.link.bind(worker.endpoint);
    vi.spyOn(worker.endpoint, "link").mockImplementation((...args) => holdPause(link(...args)));
    const { coordinator, runs } = serve();
    const handle = await cluster.settle(coordinator.start(cluster.request({ events: ["custom"] })));
    const events = collectEvents(handle);
    await reaches("interrupted");
    await cluster.settle(runs.api.signal({ threadId: "t", name: "go" }));
    await reaches("queued");
    await cluster.advance(100);
    const joined = coordinator.join("r").then(({ end }) => end);
    if (fate === "arrives late") release.resolve();
    else {
      proc.kill();
      cluster.cutLinks();
      await cluster.addWorker("w0");
    }

    expect(await cluster.settle(joined)).toMatchObject({ status: "succeeded", attempt: 2 });
    expect((await handle.end).status).toBe(fate === "arrives late" ? "interrupted" : "succeeded");
    expect(events[0]?.kind).toBe("custom");
    expect(pastAttempts(cluster.runState())).toEqual([]);
  },
);

test("a run that pauses after its hand-off wakes, although a worker appears while its record is read", async () => {
  const { cluster, serve, hooks, reaches } = setup(async (ctx) => {
    await ctx.task("work", () => sleep(ctx.ports.timers, 1_000));
    return await ctx.waitForSignal("go");
  });
  const { proc } = await cluster.addWorker("w0");
  const { coordinator, runs } = serve();
  await cluster.settle(coordinator.start(cluster.request()));
  await cluster.advance(500);
  proc.pause();
  expect(await reaches("queued")).toBe(true);
  cluster.world.unreachable.add("w0");
  for (const link of cluster.world.links) link.cut();
  // No other worker has claimed the thread, so the first one can still store its pause.
  proc.resume();
  expect(await reaches("interrupted")).toBe(true);
  hooks.after = (method) => {
    if (method !== "getRun" || cluster.runState()?.woken === undefined) return;
    hooks.after = () => undefined;
    cluster.world.unreachable.clear();
    // The response arrives as soon as the worker gets a dispatch, which would be that of the handed-off attempt.
    const dispatched = Promise.withResolvers<void>();
    cluster.world.onCall = (caller, call) => void (caller === proc && call === "getRun" && dispatched.resolve());
    cluster.sim.activeStoreCalls--;
    return Promise.race([dispatched.promise, cluster.sim.sleep(5_000)]).then(() => cluster.sim.activeStoreCalls++);
  };

  await cluster.settle(runs.api.signal({ threadId: "t", name: "go" }));

  expect(await reaches("succeeded")).toBe(true);
});

test("a listener that subscribes at the wake-up gets the attempt's first events", async () => {
  const { cluster, serve, reaches } = setup((ctx) => nap(ctx).then(() => ctx.stream("awake")));
  await cluster.addWorker("w0");
  const { coordinator } = serve();
  const events = Promise.withResolvers<ReturnType<typeof collectEvents>>();
  coordinator.onWoken(({ headSeq }) => events.resolve(coordinator.join("r", ["custom"], headSeq).then(collectEvents)));
  await cluster.settle(coordinator.start(cluster.request()));
  await reaches("succeeded");
  await cluster.advance(100);

  expect((await events.promise).map(({ kind }) => kind)).toEqual(["custom"]);
});

test("a timeout restarts at each wake-up", async () => {
  const { cluster, serve, reaches } = setup((ctx) => nap(ctx).then(() => sleep(ctx.ports.timers, 1_000)));
  await cluster.addWorker("w0");
  await cluster.settle(serve().coordinator.start(cluster.request({ deadlineMs: 2_000 })));

  expect(await reaches("succeeded")).toBe(true);
});

test("a coordinator outside the run's regions leaves its wake-up to one inside, and the audit passes", async () => {
  const region = "eu-west-1";
  const { cluster, serve, reaches } = setup(nap, region);
  await cluster.addWorker("w0", { region });
  const inside = serve();
  await cluster.settle(inside.runs.submit({ graph: "job", runId: "r", context: { residency: "eu" } }));
  await reaches("interrupted");
  inside.proc.kill();
  serve({ region: "us-east-1" });
  await cluster.advance(3 * napMs);
  expect(cluster.runState()).toMatchObject({ status: "queued", attempt: 2, coordinator: anyone });

  serve();

  expect(await reaches("succeeded")).toBe(true);
  expect(await auditRun(cluster.world.open(), "r")).toMatchObject({ problems: [], regions: [region], handoffs: 0 });
});

test("the wake-up of a coordinator outside the run's regions does not start its timeout", async () => {
  const region = "eu-west-1";
  const { cluster, serve, reaches } = setup(nap, region);
  await cluster.addWorker("w0", { region });
  const inside = serve();
  await cluster.settle(
    inside.runs.submit({ graph: "job", runId: "r", deadlineMs: 5_000, context: { residency: "eu" } }),
  );
  await reaches("interrupted");
  inside.proc.kill();
  serve({ region: "us-east-1" });
  await cluster.advance(3 * napMs);

  serve();

  expect(await reaches("succeeded")).toBe(true);
});

test("an answer that was queued ahead of its question is applied once, although its worker dies", async () => {
  const ask = async (ctx: NodeContext) => {
    await ctx.task("before", () => sleep(ctx.ports.timers, 1_000));
    const answer = await ctx.interrupt("ok?");
    await ctx.task("after", () => sleep(ctx.ports.timers, 5_000));
    return answer;
  };
  const { cluster, serve, reaches } = setup(ask, "", 2);
  const { proc } = await cluster.addWorker("w0");
  const { runs } = serve();
  await cluster.settle(runs.submit({ graph: "job", threadId: "t", runId: "r" }));
  await cluster.settle(runs.api.resume({ graph: "job", threadId: "t", answer: "yes", whenBusy: "enqueue" }));
  await cluster.advance(1_000);
  expect(cluster.runState()).toMatchObject({ status: "running", attempt: 2 });

  proc.kill();
  cluster.cutLinks();
  await cluster.addWorker("w0");

  expect(await reaches("succeeded")).toBe(false);
  const state = await cluster.settle(runs.api.getState({ threadId: "t" }));
  expect(state).toMatchObject({ values: { log: ["yes"] }, interrupts: [{ value: "ok?" }] });
});

test("input that is held behind a pause is in no sweep and no queue, and starts when the pause's run ends", async () => {
  const { cluster, serve, reaches, calls } = setup((ctx) => ctx.runId === "r" && ctx.waitForSignal("go"));
  await cluster.addWorker("w0");
  const { coordinator, runs } = serve({ queue: { max: 1 } });
  await cluster.settle(coordinator.start(cluster.request()).then(({ end }) => end));
  for (const runId of ["a", "b"])
    await cluster.settle(runs.submit({ graph: "job", threadId: "t", runId, whenBusy: "hold" }));
  await cluster.advance(10_000);
  calls.length = 0;
  await cluster.advance(10_000);
  expect(calls.filter((method) => method === "getRun" || method === "beat")).toEqual([]);
  expect(coordinator.queueUsage("").waiting).toBe(0);

  await cluster.settle(runs.api.signal({ threadId: "t", name: "go" }));

  expect(await reaches("succeeded", "b", 500)).toBe(true);
});

test("a worker with a private memory store takes an answer", async () => {
  const { cluster } = setup((ctx) => ctx.interrupt("ok?"));
  await cluster.addWorker("w0", { saver: new MemorySaver() });
  const { coordinator } = cluster.addCoordinator({ saver: new MemorySaver() });
  const run = (fields = {}) => cluster.settle(coordinator.start(cluster.request(fields)).then(({ end }) => end));
  expect(await run()).toMatchObject({ status: "interrupted" });

  const end = await run({ runId: "answer", kind: "resume", input: encodeValue({ kind: "one", value: "yes" }) });

  expect([end.status, end.error]).toEqual(["succeeded", undefined]);
  expect(decodeValue(end.values!)).toEqual({ log: ["yes"] });
});
