/** A workflow's `throttle` and `priority`, over replicas of an app in virtual time. */

import { describe, expect, it, onTestFinished } from "vitest";
import { z } from "zod";
import { ClusterConfig } from "../../../../adapters/cluster/mod.ts";
import { Worker } from "../../../../src/cluster/worker/worker.ts";
import { type AgentmaticError, event, type JobOptions, MemorySaver, workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import type { Dialer } from "../../../../src/run/worker-protocol-types.ts";
import { buildScheduleRequest } from "../../../../src/scheduler/schedules/workflow-schedules.ts";
import { connectGraph } from "../../../../src/sdk/agent/remote/mod.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { createDeployment } from "../job-apps.ts";

interface Job {
  readonly id: string;
  readonly key?: string;
  readonly workMs?: number;
  readonly sleeps?: boolean;
  readonly fails?: boolean;
}

const perMs = 60_000;
const key = ({ key = "k" }: Job) => key;

async function deploy(options: JobOptions<Job>, appOptions = {}) {
  const deployment = createDeployment();
  const { ports, start, openStore } = deployment;
  const beginMs = ports.clock.wallMs();
  /** The second in which each job has first started. */
  const starts: Record<string, number> = {};
  const job = workflow({ name: "job", ...(options as object) }, async ({ id, workMs = 0, sleeps, fails }: Job, ctx) => {
    await ctx.task("begin", () => {
      const isFirst = !(id in starts);
      starts[id] ??= Math.floor((ports.clock.wallMs() - beginMs) / 1_000);
      if (fails && isFirst) throw new Error("planned");
      return sleep(ports.timers, workMs, ctx.signal);
    });
    if (sleeps) for (const id of [1, 2, 3]) await ctx.sleep(2_000, { id });
    return id;
  });
  const relay = workflow("relay", ({ job: input, asChild }: { job: Job; asChild?: boolean }, ctx) =>
    (asChild ? ctx.runChild(job, input) : ctx.submit(job, input)).catch((error: AgentmaticError) => error.code),
  );
  const graphs = { job, relay, other: workflow("other", (_: 0) => "free") };
  const [a, b] = [await start(graphs, appOptions), await start(graphs, appOptions)];
  let turn = 0;
  const submit = async (input: Job, given = {}) => {
    const run = await ports.settle((turn++ % 2 ? b : a).graphs.job.submit(input, { runId: input.id, ...given }));
    await ports.advance(1);
    return run;
  };
  const listLeft = async () =>
    (await Promise.all(["line/", "inline/"].map((prefix) => openStore().listDocuments({ prefix, limit: 9 })))).flat();
  return { ...deployment, a, b, graphs, starts, submit, listLeft };
}

describe("throttle", () => {
  it("starts `limit` runs in any period, in order and for each key, and gives no slot to the others", async () => {
    const { a, ports, submit, starts, listLeft, warnings } = await deploy(
      { throttle: { limit: 2, perMs, key } },
      { slots: 1 },
    );
    await submit({ id: "1" });
    await ports.advance(20_000);
    for (const id of "23456") await submit({ id });
    await submit({ id: "x", key: "other" });
    expect(await ports.settle(a.graphs.other.invoke(0, { threadId: "t" }))).toBe("free");
    expect(await ports.settle(a.runs.get("4"))).toMatchObject({
      status: "queued",
      waiting: { reason: "limit", line: { kind: "throttle", limit: 2, place: 2 } },
    });
    await ports.advance(4 * perMs);
    expect(starts).toEqual({ 1: 0, 2: 20, x: 20, 3: 60, 4: 80, 5: 120, 6: 140 });
    expect([await listLeft(), warnings]).toEqual([[], []]);
  });

  it("counts from a run's start, even if it has waited for a slot or is still running", async () => {
    const { ports, submit, starts } = await deploy({ throttle: { limit: 3, perMs } }, { slots: 1 });
    for (const id of "12") await submit({ id, workMs: 100_000 });
    for (const id of "3456") await submit({ id });
    await ports.advance(5 * perMs);
    expect(starts).toEqual({ 1: 0, 2: 0, 3: 100, 4: 100, 5: 100, 6: 160 });
  });

  it("counts neither wake-ups nor retries, and no run that is cancelled while it waits", async () => {
    const { ports, submit, starts } = await deploy({ throttle: { limit: 2, perMs } });
    const runs = [await submit({ id: "1", sleeps: true }), await submit({ id: "2", fails: true })];
    const cancelled = await submit({ id: "3" });
    for (const id of "45") await submit({ id });
    await ports.settle(Promise.all([cancelled.cancel(), runs[1]!.retry()]));
    await ports.advance(10_000);
    expect(await Promise.all(runs.map(async (run) => (await run.get()).status))).toEqual(["succeeded", "succeeded"]);
    await ports.advance(perMs);
    await ports.settle(cancelled.retry());
    await ports.advance(perMs);
    expect(starts).toEqual({ 1: 0, 2: 0, 4: 60, 5: 60, 3: 120 });
  });

  it("keeps its full rate with more holders than a head has room for", async () => {
    const { a, ports, starts, warnings } = await deploy({ throttle: { limit: 80, perMs } });
    await ports.settle(Promise.all(Array.from({ length: 180 }, (_, id) => a.graphs.job.submit({ id: String(id) }))));
    await ports.advance(3 * perMs);
    const counts = [0, 60, 120].map((second) => Object.values(starts).filter((each) => each === second).length);
    expect([counts, warnings]).toEqual([[80, 80, 20], []]);
  });

  it("comes after a delay, a key and a concurrency limit", async () => {
    const { ports, submit, starts, listLeft } = await deploy({ key, concurrency: 2, throttle: { limit: 2, perMs } });
    await submit({ id: "late", key: "c" }, { delayMs: 200_000 });
    await submit({ id: "1", workMs: 90_000 });
    for (const id of "234") await submit({ id });
    await submit({ id: "x", key: "b" });
    await ports.advance(6 * perMs);
    expect(starts).toEqual({ 1: 0, x: 0, 2: 90, 3: 90, 4: 150, late: 200 });
    expect(await listLeft()).toEqual([]);
  });

  it("applies to invoke on a shared thread, a child, ctx.submit and the runs API", async () => {
    const { a, ports, starts } = await deploy({ throttle: { limit: 1, perMs } });
    const calls = [
      a.graphs.job.invoke({ id: "invoke" }, { threadId: "shared" }),
      a.graphs.job.submit({ id: "delayed" }, { threadId: "other", delayMs: 5_000 }),
      a.graphs.relay.submit({ job: { id: "child" }, asChild: true }),
      a.graphs.relay.submit({ job: { id: "submit" } }),
      a.runs.submit({ graph: "job", input: { id: "api" } }),
    ];
    await ports.advance(5 * perMs);
    await Promise.all(calls);
    expect(Object.values(starts)).toEqual([0, 60, 120, 180, 240]);
  });

  it("lets another replica continue the backlog, and does not stop a run that started before the deploy", async () => {
    const { a, b, ports, submit, start, graphs, starts } = await deploy({ throttle: { limit: 1, perMs } });
    const earlier = workflow("earlier", (_: 0, ctx) => ctx.waitForSignal("go"));
    const old = await start({ earlier });
    const waiting = await ports.settle(Promise.all([1, 2].map(() => old.graphs.earlier.submit(0))));
    for (const id of "123") await submit({ id });
    await ports.settle(Promise.all([a, b, old].map((app) => app.close({ drainMs: 0 }))));
    const later = workflow({ name: "earlier", throttle: { limit: 1, perMs } }, (_: 0, ctx) => ctx.waitForSignal("go"));
    const app = await start({ ...graphs, later });
    for (const { id } of waiting) await ports.settle(app.graphs.later.run(id).signal("go"));
    await ports.advance(1_000);
    for (const { id } of waiting) expect((await app.runs.get(id)).status).toBe("succeeded");
    await ports.advance(3 * perMs);
    expect(starts).toEqual({ 1: 0, 2: 60, 3: 120 });
  });

  it("refuses the excess with maxWaiting: 0, but no repeated request, and stores nothing", async () => {
    const { a, ports, submit, starts } = await deploy({ throttle: { limit: 2, perMs, maxWaiting: 0 } });
    const burst = [..."1234"].map((id) => a.graphs.job.submit({ id }, { runId: id }));
    const outcomes = await ports.settle(Promise.allSettled(burst));
    expect(outcomes.map(({ status }) => status)).toEqual(["fulfilled", "fulfilled", "rejected", "rejected"]);
    await ports.advance(15_000);
    await expect(submit({ id: "5" })).rejects.toMatchObject({ code: "ResourceExhausted", retryAfterMs: 45_000 });
    await submit({ id: "1" });
    const nested = a.graphs.relay.submit({ job: { id: "nested" } }).then((run) => run.result());
    expect(await ports.settle(nested)).toBe("ResourceExhausted");
    await expect(a.runs.get("5")).rejects.toEqual(errorWith("NotFound"));
    await ports.advance(45_000);
    await submit({ id: "6" });
    expect(starts).toEqual({ 1: 0, 2: 0, 6: 60 });
  });

  it("paces an event's listener, and one that refuses the excess does not stop the others", async () => {
    const { start, ports } = createDeployment();
    const clicked = event("clicked", z.number());
    const started: string[] = [];
    const listen = (name: string, bound = {}) =>
      workflow({ name, on: clicked, throttle: { limit: 1, perMs, ...bound } }, (click, ctx) =>
        ctx.task("note", () => void started.push(`${name} ${click}`)),
      );
    const app = await start({ clicked, lossy: listen("lossy", { maxWaiting: 0 }), paced: listen("paced") });
    const publish = (click: number) => ports.settle(app.graphs.clicked.submit(click).then((run) => run.result()));
    await publish(1);
    await expect(publish(2)).rejects.toThrow(/throttle/);
    expect(started.sort()).toEqual(["lossy 1", "paced 1"]);
    await ports.advance(2 * perMs);
    expect(started.slice(2)).toEqual(["paced 2"]);
  });

  it("lets a reservation lapse while its run waits for its key", async () => {
    const { ports, submit, starts } = await deploy({ key, throttle: { limit: 2, perMs, maxWaiting: 0 } });
    await submit({ id: "1", workMs: 150_000 });
    await submit({ id: "2" });
    await ports.advance(2 * perMs);
    for (const id of "xy") await submit({ id, key: id });
    await ports.advance(2 * perMs);
    expect(starts).toEqual({ 1: 0, x: 120, y: 120, 2: 180 });
  });

  it("bounds its backlog with maxWaiting", async () => {
    const { a, ports } = await deploy({ throttle: { limit: 1, perMs, maxWaiting: 2 } });
    const submit = (id: string) => ports.settle(a.graphs.job.submit({ id }));
    for (const id of "123") await submit(id);
    await expect(submit("4")).rejects.toEqual(errorWith("ResourceExhausted"));
  });

  it.each([0, 2])("applies maxWaiting: %i to submissions with a threadId, but not to a repeated one", async (bound) => {
    const { a, ports, submit, starts, listLeft } = await deploy({ throttle: { limit: 2, perMs, maxWaiting: bound } });
    const burst = [..."12345"].map((id) => a.graphs.job.submit({ id }, { runId: id, threadId: `t${id}` }));
    const outcomes = await ports.settle(Promise.allSettled(burst));
    expect(outcomes.filter(({ status }) => status === "fulfilled")).toHaveLength(2 + bound);
    await ports.advance(15_000);
    await expect(submit({ id: "6" }, { threadId: "t6" })).rejects.toEqual(errorWith("ResourceExhausted"));
    await submit({ id: "1" }, { threadId: "t1" });
    await ports.advance(3 * perMs);
    expect([Object.values(starts).sort(), await listLeft()]).toEqual([bound ? [0, 0, 60, 60] : [0, 0], []]);
  });

  it("lets a reservation lapse while its run waits for its thread", async () => {
    const { ports, submit, starts } = await deploy({ throttle: { limit: 2, perMs, maxWaiting: 0 } });
    await submit({ id: "1", workMs: 150_000 }, { threadId: "t" });
    await submit({ id: "2" }, { threadId: "t", whenBusy: "hold" });
    await ports.advance(2 * perMs);
    for (const id of "xy") await submit({ id });
    await ports.advance(2 * perMs);
    expect(starts).toEqual({ 1: 0, x: 120, y: 120, 2: 180 });
  });

  it("names as blockers only the holders that have yet to start", async () => {
    const { a, ports, submit } = await deploy({ throttle: { limit: 3, perMs } }, { slots: 1 });
    await submit({ id: "asleep", sleeps: true });
    for (const id of "12") await ports.settle(a.graphs.job.submit({ id, workMs: perMs }, { runId: id }));
    await submit({ id: "last" });
    const { waiting } = await ports.settle(a.runs.get("last"));
    expect(waiting).toMatchObject({ line: { kind: "throttle" }, blockedBy: [{ runId: "2" }] });
  });

  it.each<[object, string]>([
    [{ throttle: 5 }, "throttle"],
    [{ throttle: { limit: 0, perMs } }, "throttle.limit"],
    [{ throttle: { limit: 1 } }, "throttle.perMs"],
    [{ throttle: { limit: 1, perMs, key: "id" } }, "throttle.key"],
    [{ throttle: { limit: 1, perMs, maxWaiting: -1 } }, "throttle.maxWaiting"],
    [{ priority: "high" }, "priority"],
  ])("refuses %j at the definition", (options, field) => {
    expect(() => workflow({ name: "job", ...options }, () => {})).toThrow(invalidField(field));
  });

  it("refuses a failing key function, a subgraph and a plain checkpointer", async () => {
    const { submit, graphs } = await deploy({ throttle: { limit: 1, perMs, key: (job) => job.key! } });
    await expect(submit({ id: "1" })).rejects.toEqual(invalidField("throttle.key"));
    const outer = workflow("outer", (_: 0, ctx) => ctx.invoke(graphs.job, { id: "2" }));
    await expect(outer.invoke(0)).rejects.toThrow(/throttle/);
    const options = { name: "job", throttle: { limit: 1, perMs }, checkpointer: new MemorySaver() };
    expect(() => workflow(options, () => {})).toThrow(/throttle/);
  });
});

describe("priority", () => {
  const priority = ({ key }: Job) => (key ?? "normal") as "high";

  it("orders a line, and yields to a caller's but not to a parent's", async () => {
    const { a, ports, submit, starts } = await deploy({ priority, throttle: { limit: 1, perMs } });
    await submit({ id: "first" });
    await ports.settle(
      a.graphs.relay.submit({ job: { id: "child", key: "low" }, asChild: true }, { priority: "high" }),
    );
    await ports.advance(100);
    await submit({ id: "overridden", key: "low" }, { priority: "normal" });
    await ports.settle(a.runs.submit({ graph: "job", input: { id: "urgent", key: "high" } }));
    await ports.advance(4 * perMs);
    expect(Object.keys(starts)).toEqual(["first", "urgent", "overridden", "child"]);
  });

  it("is not bypassed by a server without the code, and neither is maxWaiting", async () => {
    for (const options of [{ priority }, { throttle: { limit: 1, perMs, maxWaiting: 0 } }]) {
      const { start, ports } = await deploy(options);
      const server = await start({ other: workflow("unrelated", () => {}) });
      const handler = server.handler({ access: "open" });
      const fetch = (url: string | URL | Request, init?: RequestInit) => handler(new Request(url, init));
      const remote = await connectGraph("job", { url: "http://localhost", fetch });
      for (const submit of [() => server.runs.submit({ graph: "job", runId: "own" }), () => remote.submit({})])
        await expect(ports.settle<unknown>(submit())).rejects.toEqual(
          errorWith("InvalidArgument", { reason: "needs-code" }),
        );
    }
  });

  it("applies to the children and submissions that a server without the code admits", async () => {
    const { start, ports, openStore } = createDeployment();
    const byOwner = (level: string, { user }: { user?: string | undefined }) =>
      (user === "mia" ? "low" : level) as "low";
    const ranked = workflow({ name: "ranked", priority: byOwner }, (_: string) => {});
    const plain = workflow("unranked", (_: 0) => {});
    const starter = workflow("starter", async (_: 0, ctx) => [
      (await ctx.startChild(ranked, "high")).runId,
      await ctx.submit(ranked, "high"),
      await ctx.submit(ranked, "high", { user: "mia" }),
      await ctx.submit(plain, 0),
    ]);
    const worker = new Worker({ graphs: [ranked.plan, plain.plan, starter.plan], saver: openStore(), ports });
    onTestFinished(() => worker.close());
    await worker.start();
    const { endpoint } = worker;
    const transport: Dialer = {
      dial: () => ({
        describe: (signal) => endpoint.describe(signal),
        link: (inbound, signal) => endpoint.link(inbound, signal),
        execute: (run, signal) => endpoint.execute(run, signal),
        close: async () => {},
      }),
    };
    const cluster = new ClusterConfig({ topology: "coordinator-worker", workers: ["worker"], transport });
    const server = await start({ starter }, { cluster });
    const ids = await ports.settle(server.graphs.starter.submit(0, { priority: "low" }).then((run) => run.result()));
    const runs = await Promise.all(ids.map((id) => openStore().getRun(id)));
    expect(runs.map((run) => run!.spec.priority)).toEqual(["high", "high", "low", undefined]);
  });

  it("is stored in the workflow's schedule, which a server without the code may fire", async () => {
    const { ports, openStore } = createDeployment();
    const schedule = { cron: "* * * * *", input: { id: "tick", key: "low" } };
    const { plan } = workflow({ name: "ticking", priority, schedule }, (_: Job) => {});
    expect(await buildScheduleRequest(plan, openStore(), ports)).toMatchObject({ run: { priority: "low" } });
  });

  it("refuses an unknown level", async () => {
    const { submit } = await deploy({ priority });
    await expect(submit({ id: "1", key: "urgent" })).rejects.toEqual(invalidField("priority"));
  });
});
