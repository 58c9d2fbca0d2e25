/** The rules by which runs wait in lines, over replicas of an app in virtual time. */

import { describe, expect, it, vi } from "vitest";
import { createApp } from "../../../../adapters/app/mod.ts";
import { AgentmaticError, type JobOptions, MemorySaver, workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { scopeRunsToTenant } from "../../../../src/run/auth/tenant-isolation.ts";
import { CompiledGraph } from "../../../../src/sdk/state-graph/compiled-graph.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { deleteThread, erase, RegionalSaver } from "../../../../src/storage/savers.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { isLong } from "../../../support/seed.ts";
import { InProcessCluster } from "../in-process-cluster.ts";
import { createDeployment } from "../job-apps.ts";

interface Job {
  readonly id: string;
  readonly key?: string;
  readonly waits?: boolean;
  readonly failsOnce?: boolean;
  readonly workMs?: number;
  readonly childMs?: number;
}

const hourMs = 3_600_000;
const key = ({ key = "k" }: Job) => key;

async function deploy(options: JobOptions<Job>, appOptions = {}) {
  const deployment = createDeployment();
  const { ports, start, openStore } = deployment;
  const [log, ends, failed] = [[] as string[], [] as string[], new Set<string>()];
  // The child ignores its signal, and so outlasts a cancelled parent.
  const child = workflow("child", (ms: number, ctx) =>
    ctx.task("work", () => sleep(ports.timers, ms).then(() => void log.push("child"))),
  );
  const job = workflow({ name: "job", ...(options as object) }, async (input: Job, ctx) => {
    const { id, waits, failsOnce, workMs = 0, childMs } = input;
    await ctx.task("begin", () => sleep(ports.timers, workMs, ctx.signal).then(() => void log.push(id)));
    if (waits) await ctx.waitForSignal("go");
    if (childMs) await ctx.runChild(child, childMs);
    await ctx.task("end", () => {
      if (failsOnce && !failed.has(id) && failed.add(id)) throw new Error("planned");
      if (failsOnce) log.push(`${id} again`);
    });
    return id;
  });
  const relay = workflow("relay", ({ jobs, ...rest }: { jobs: Job[]; whenBusy?: "join" }, ctx) =>
    Promise.all(jobs.map((each) => ctx.submit(job, each, { id: each.id, ...rest }))),
  );
  const graphs = { job, child, relay, other: workflow("other", (_: 0) => "free") };
  const onRunEnd = ({ runId, status, error }: { runId: string; status: string; error?: AgentmaticError }) =>
    ends.push([runId, status, error?.details.reason].filter(Boolean).join(" "));
  const store = openStore();
  const a = await start(graphs, { onRunEnd, store, ...appOptions });
  const b = await start(graphs, { onRunEnd, ...appOptions });
  const submit = async (input: Job, given = {}, app = a) => {
    const run = await ports.settle(app.graphs.job.submit(input, { runId: input.id, ...given }));
    await ports.advance(10);
    return run;
  };
  const list = async (...prefixes: string[]) =>
    (await Promise.all(prefixes.map((prefix) => openStore().listDocuments({ prefix, limit: 1_000 })))).flat();
  return { ...deployment, a, b, store, graphs, submit, log, ends, list };
}

describe("a shared limit", () => {
  it("counts the runs of every workflow that names it", async () => {
    const { start, ports } = createDeployment();
    let [active, peak] = [0, 0];
    const define = (name: string) =>
      workflow({ name, concurrency: { name: "vendor", limit: 2 } }, (_: 0, ctx) =>
        ctx.task("call", async () => {
          peak = Math.max(peak, ++active);
          await sleep(ports.timers, 1_000);
          active--;
        }),
      );
    const { graphs } = await start({ assess: define("assess"), review: define("review") });
    const runs = await Promise.all([0, 1, 2].flatMap(() => [graphs.assess.submit(0), graphs.review.submit(0)]));
    await ports.settle(Promise.all(runs.map((run) => run.result())));
    expect(peak).toBe(2);
  });

  it.each([{ limit: 3 }, { maxWaiting: 1 }, { key: String }, { releaseWhileWaiting: true }])(
    "is refused if its declarations differ in %j",
    (change) => {
      const define = (name: string, more = {}) =>
        workflow({ name, concurrency: { name: "vendor", limit: 2, ...more } }, () => 1);
      const create = () => createApp({ graphs: { a: define("a"), b: define("b", change) }, store: "memory:" });
      expect(create).toThrow(/"a" declares the concurrency limit "vendor" as \{ limit: 2 \}, but "b" as/);
    },
  );

  it("holds a run to the limit that it was accepted with", async () => {
    const { a, ports, start, submit, log } = await deploy({ concurrency: 1 });
    for (const id of ["1", "2"]) await submit({ id, waits: true });
    await ports.settle(a.close());
    const job = workflow({ name: "job", concurrency: 5 }, () => 1);
    await (await start({ job })).graphs.job.submit(0);
    await ports.advance(60_000);
    expect(log).toEqual(["1"]);
  });

  it("gives its key function the owner", async () => {
    const { submit, log } = await deploy({ concurrency: { limit: 1, key: (_job, { tenant }) => String(tenant) } });
    for (const id of ["a/1", "a/2", "b/1"]) await submit({ id, waits: true }, { tenant: id[0] });
    expect(log).toEqual(["a/1", "b/1"]);
  });

  it.each([isLong ? 5_000 : 500])("can have %i holders", { timeout: 300_000 }, async (concurrency) => {
    const { a, ports, log, submit } = await deploy({ concurrency });
    const batchSize = (concurrency + 1) / 3;
    for (let from = 0; from <= concurrency; from += batchSize) {
      const ids = Array.from({ length: batchSize }, (_, n) => `${"x".repeat(30)}${from + n}`);
      await ports.settle(Promise.all(ids.map((id) => a.graphs.job.submit({ id, waits: true }, { runId: id }))));
    }
    await ports.advance(1_000);
    await submit({ id: "last" });
    expect([log.length, (await a.runs.get("last")).waiting?.line?.place]).toEqual([concurrency, 2]);
  });
});

describe("the order of a line", () => {
  it("is that of the submissions for a key, whatever their priority and their replicas' clocks", async () => {
    const { ports, start, graphs, submit, log } = await deploy({ key });
    const clock = { monotonicMs: () => ports.clock.monotonicMs(), wallMs: () => ports.clock.wallMs() - 60_000 };
    const behind = await start(graphs, { ports: { ...ports, clock } });
    const first = await submit({ id: "1", waits: true });
    await submit({ id: "2" }, { priority: "low" });
    await submit({ id: "3" }, { priority: "high" }, behind);
    await submit({ id: "4" });
    await ports.settle(first.signal("go"));
    await ports.advance(1_000);
    expect(log).toEqual(["1", "2", "3", "4"]);
  });

  it("is that of parallel ctx.submit calls", async () => {
    const { a, ports, store, log } = await deploy({ key });
    const [admit, delaysMs] = [store.admit.bind(store), [0, 50, 40, 30, 20, 10]];
    store.admit = (admission) => sleep(ports.timers, delaysMs.shift() ?? 0).then(() => admit(admission));
    const ids = ["1", "2", "3", "4", "5"];
    await ports.settle(a.graphs.relay.submit({ jobs: ids.map((id) => ({ id })) }));
    await ports.advance(5_000);
    expect(log).toEqual(ids);
  });

  it("serves priorities 64:8:1", async () => {
    const { ports, submit, log } = await deploy({ concurrency: 1 });
    const first = await submit({ id: "first", waits: true });
    for (const [priority, count] of Object.entries({ low: 3, normal: 20, high: 140 }))
      for (let n = 0; n < count; n++) await submit({ id: `${priority} ${n}` }, { priority });
    await ports.settle(first.signal("go"));
    await ports.advance(5_000);
    const count = (priority: string) => log.slice(1, 1 + 2 * 73).filter((id) => id.startsWith(priority)).length;
    expect(["high", "normal", "low"].map(count)).toEqual([128, 16, 2]);
  });

  it("serves queue keys in turn, and each by age", async () => {
    const { ports, submit, log } = await deploy({ concurrency: 1 });
    const first = await submit({ id: "first", waits: true });
    for (const id of ["a1", "a2", "a3", "b1", "b2", "b3", "c1"]) await submit({ id }, { key: id[0] });
    await ports.settle(first.signal("go"));
    await ports.advance(1_000);
    const rounds = [log.slice(1, 4), log.slice(4, 6), log.slice(6)].map((round) => round.sort().join());
    expect(rounds).toEqual(["a1,b1,c1", "a2,b2", "a3,b3"]);
  });

  it.each([{ key }, { concurrency: 1 }])("puts a retry just behind the holder, with %j", async (options) => {
    const { ports, submit, log } = await deploy(options);
    const failed = [await submit({ id: "1", failsOnce: true }), await submit({ id: "2", failsOnce: true })];
    const holder = await submit({ id: "3", waits: true });
    await submit({ id: "4" });
    for (const run of failed.reverse()) await ports.settle(run.retry());
    await ports.advance(1_000);
    expect(log).toEqual(["1", "2", "3"]);
    await ports.settle(holder.signal("go"));
    await ports.advance(1_000);
    expect(log).toEqual(["1", "2", "3", "1 again", "2 again", "4"]);
  });

  it.each([{ key }, { concurrency: 1 }])("waits for a cancelled run's child, with %j", async (options) => {
    const { ports, submit, log } = await deploy(options);
    const first = await submit({ id: "1", childMs: 20_000 });
    await submit({ id: "2" });
    void first.cancel();
    await ports.advance(60_000);
    expect(log).toEqual(["1", "child", "2"]);
  });
});

describe("whenBusy", () => {
  it("accepts one of many concurrent runs with reject, and stores no other", async () => {
    const { a, b, ports } = await deploy({ key, whenBusy: "reject" });
    const submissions = [a, b, a, b].map(({ graphs }, n) => graphs.job.submit({ id: `${n}`, waits: true }));
    const results = await ports.settle(Promise.allSettled(submissions));
    expect(results.filter(({ status }) => status === "fulfilled")).toHaveLength(1);
    expect((await a.runs.list()).runs).toHaveLength(1);
  });

  it("frees a reservation whose run could not be stored", async () => {
    const { store, submit, log } = await deploy({ key, whenBusy: "reject" });
    vi.spyOn(store, "admit").mockRejectedValueOnce(new AgentmaticError("Unavailable", "planned"));
    await expect(submit({ id: "1" })).rejects.toEqual(errorWith("Unavailable"));
    await submit({ id: "2" });
    expect(log).toEqual(["2"]);
  });

  it("lets the reservation of a dead process lapse", async () => {
    const { a, b, ports, store, submit, log } = await deploy({ key, whenBusy: "reject" });
    const hang = Promise.withResolvers<never>();
    vi.spyOn(store, "admit").mockReturnValueOnce(hang.promise);
    const lost = a.graphs.job.submit({ id: "1" }).catch(() => undefined);
    await ports.advance(9_000);
    await expect(submit({ id: "2" }, {}, b)).rejects.toEqual(errorWith("ThreadBusy"));
    await ports.advance(1_500);
    await submit({ id: "3" }, {}, b);
    expect(log).toEqual(["3"]);
    hang.reject(new AgentmaticError("Unavailable", "planned"));
    await ports.settle(lost);
  });

  it("gives every caller the key's unfinished run with join, and a new one afterwards", async () => {
    const { a, b, ports, submit, log } = await deploy({ key });
    const join = (app: typeof a, user: string) =>
      app.graphs.job.submit({ id: "1", waits: true }, { whenBusy: "join", user });
    const [ada, bo] = await ports.settle(Promise.all([join(a, "ada"), join(b, "bo")]));
    const relayed = await a.graphs.relay.submit({ jobs: [{ id: "x" }], whenBusy: "join" });
    const { runId } = await ports.settle(b.runs.submit({ graph: "job", input: { id: "y" }, whenBusy: "join" }));
    expect([bo.id, runId, await ports.settle(relayed.result())]).toEqual([ada.id, ada.id, [ada.id]]);
    await ports.settle(ada.signal("go"));
    expect(await ports.settle(bo.result())).toBe("1");
    expect([(await submit({ id: "2" }, { whenBusy: "join" })).id, log]).toEqual(["2", ["1", "2"]]);
  });

  it("joins no run that is being cancelled", async () => {
    const { ports, submit, log } = await deploy({ key, whenBusy: "join" });
    void (await submit({ id: "1", childMs: 5_000 })).cancel();
    await ports.advance(100);
    expect([(await submit({ id: "2" })).id, (await submit({ id: "3" })).id]).toEqual(["2", "2"]);
    await ports.advance(20_000);
    expect(log).toEqual(["1", "child", "2"]);
  });

  it("refuses join without a key", async () => {
    const { a, ports, submit } = await deploy({ concurrency: 1 });
    await expect(submit({ id: "1" }, { whenBusy: "join" })).rejects.toEqual(invalidField("whenBusy"));
    const relayed = await a.graphs.relay.submit({ jobs: [{ id: "x" }], whenBusy: "join" });
    await expect(ports.settle(relayed.result())).rejects.toThrow(/whenBusy: needs a key/);
  });

  it.each([{ waits: true }, { workMs: hourMs }])("replaces a holder (%j) for good with interrupt", async (work) => {
    const { ports, submit, ends } = await deploy({ key });
    const replaced = [await submit({ id: "1", ...work }), await submit({ id: "2" })];
    await submit({ id: "3" }, { whenBusy: "interrupt" });
    await ports.advance(1_000);
    for (const run of replaced) {
      await expect(ports.settle(run.result())).rejects.toEqual(errorWith("Cancelled", { reason: "replaced" }));
      await expect(ports.settle(run.retry())).rejects.toThrow(/has replaced it/);
    }
    expect(ends.sort()).toEqual(["1 cancelled replaced", "2 cancelled replaced", "3 succeeded"]);
  });
});

describe("a backlog", () => {
  it("leaves the queue to other runs, and has no report that a process would poll", async () => {
    const { a, ports, submit, list, ends } = await deploy({ concurrency: 1 }, { queue: { max: 3 } });
    const first = await submit({ id: "first", waits: true });
    const runs = [];
    for (let n = 0; n < 20; n++) runs.push(await submit({ id: String(n) }));
    const results = runs.slice(0, 5).map((run) => run.result());
    await ports.advance(1_000);
    expect(await list("report/")).toMatchObject([{ key: "report/first" }]);
    expect(await ports.settle(a.graphs.other.invoke(0, { threadId: "o", runId: "o" }))).toBe("free");
    await ports.settle(runs.at(-1)!.cancel());
    await ports.settle(first.signal("go"));
    await ports.settle(Promise.all(results));
    await ports.advance(20_000);
    expect([ends.length, new Set(ends).size, ends.includes("19 cancelled")]).toEqual([22, 22, true]);
    expect(await list("line/", "inline/", "linecheck/", "report/")).toEqual([]);
  });

  it.each([
    [{ concurrency: { limit: 1, maxWaiting: 3 } }, {}],
    [{ concurrency: 1 }, { queue: { perKey: { waiting: 3 } } }],
    [{ key }, { queue: { perKey: { waiting: 3 } } }],
  ])("is bounded by %j and %j", async (options, appOptions) => {
    const { b, ports, submit } = await deploy(options, appOptions);
    const add = (id: string, app?: typeof b) => submit({ id, waits: true }, { user: "ada" }, app);
    const first = await add("0");
    for (const id of ["1", "2", "3"]) await add(id);
    for (const app of [undefined, b]) await expect(add("4", app)).rejects.toEqual(errorWith("ResourceExhausted"));
    expect((await add("3")).id).toBe("3");
    await ports.settle(first.signal("go"));
    await ports.advance(1_000);
    await add("4");
  });

  it("has no webhook that a process would poll, and still reports each run", async () => {
    const sent: string[] = [];
    const fetch = async (url: unknown, init?: RequestInit) => {
      const { type, data } = (await new Request(url as string, init).json()) as {
        type: string;
        data: { run: { runId: string } };
      };
      sent.push(`${data.run.runId} ${type}`);
      return new Response();
    };
    const webhooks = { secret: `whsec_${btoa("x".repeat(32))}`, hosts: ["hooks.test"], fetch };
    const { a, ports, submit, list } = await deploy({ concurrency: 1 }, { webhooks });
    const first = await submit({ id: "first", waits: true });
    for (const id of ["kept", "cancelled"])
      await ports.settle(a.runs.submit({ graph: "job", runId: id, input: { id }, webhook: "https://hooks.test/" }));
    expect(await list("webhook/")).toEqual([]);
    await ports.settle(a.runs.cancel("cancelled"));
    await ports.settle(first.signal("go"));
    await expect
      .poll(() => ports.advance(1_000).then(() => sent.toSorted()))
      .toEqual(["cancelled run.cancelled", "kept run.succeeded"]);
  });

  it("makes ctx.submit wait for room", async () => {
    const { a, ports, log } = await deploy({ concurrency: { limit: 1, maxWaiting: 2 } });
    const jobs = Array.from({ length: 8 }, (_, n) => ({ id: String(n), workMs: 1_000 }));
    await ports.settle((await a.graphs.relay.submit({ jobs })).result());
    expect(log.length).toBeGreaterThanOrEqual(4);
    await ports.advance(10_000);
    expect(log).toHaveLength(8);
  });

  it("times a run out, counting from the end of its delay", async () => {
    const { ports, submit, ends } = await deploy({ concurrency: 1 });
    await submit({ id: "delayed" }, { delayMs: 5_000, timeout: 1_000 });
    await ports.advance(6_000);
    await submit({ id: "holder", waits: true });
    await submit({ id: "late" }, { timeout: 1_000 });
    await ports.advance(1_100);
    expect(ends).toEqual(["delayed succeeded", "late failed queued"]);
  });

  it("costs a key's run the same after a long history", async () => {
    const { ports, store, submit } = await deploy({ key });
    const reads = [vi.spyOn(store, "getRun"), vi.spyOn(store, "listRuns"), vi.spyOn(store, "listDocuments")];
    const measure = async (id: string) => {
      await ports.advance(60_000);
      for (const read of reads) read.mockClear();
      await submit({ id });
      const results = await Promise.all(reads.flatMap(({ mock }) => mock.results.map(({ value }) => value)));
      return results.flat().length;
    };
    await submit({ id: "first" });
    const early = await measure("early");
    for (let n = 0; n < 50; n++) await submit({ id: String(n) });
    expect(await measure("late")).toBeLessThanOrEqual(early);
  });
});

describe("a waiting run's status", () => {
  it("has its input, its line, its place and the run ahead", async () => {
    const { b, submit } = await deploy({ key, concurrency: { name: "vendor", limit: 1, key: () => "eu" } });
    for (const job of [{ id: "1", waits: true }, { id: "2" }, { id: "3" }, { id: "4", key: "other" }])
      await submit(job);
    await submit({ id: "5", key: "later" }, { delayMs: hourMs });
    const waiting = async (id: string) => (await b.runs.get(id)).waiting;
    const line = { kind: "key", name: "job", value: "k", limit: 1 };
    expect(await waiting("2")).toMatchObject({ reason: "key", line: { ...line, place: 1, runAhead: "1" } });
    expect(await waiting("3")).toMatchObject({ input: { id: "3" }, line: { ...line, place: 2, runAhead: "2" } });
    expect(await waiting("4")).toMatchObject({
      reason: "limit",
      line: { kind: "limit", name: "vendor", value: "eu", place: 1 },
      blockedBy: [{ runId: "1", reason: "signal" }],
    });
    expect(await waiting("5")).toMatchObject({ reason: "start", input: { id: "5" }, line: { value: "later" } });
  });

  it("names no run of another tenant", async () => {
    const { b, ports, submit } = await deploy({ concurrency: 1 });
    for (const id of ["x/1", "x/2", "y/3", "y/4"]) await submit({ id, waits: true }, { tenant: id[0], key: "shared" });
    const runs = scopeRunsToTenant(b.runs, "y", ports.ids);
    expect(JSON.stringify(await runs.get("3"))).not.toContain("x/");
    expect((await runs.get("4")).waiting?.line?.runAhead).toBe("3");
  });
});

describe("a line", () => {
  it("keeps nothing of an erased user, and goes on after its holder is deleted", async () => {
    const { ports, openStore, start, graphs, submit, log, list } = await deploy({ key, concurrency: 1 });
    await submit({ id: "holder", waits: true });
    await submit({ id: "mia-1" }, { user: "mia", timeout: hourMs });
    await submit({ id: "next" }, { user: "max" });
    await ports.settle(erase(openStore(), { user: "mia" }, { ports, cancel: true }));
    const stored = await list("line/", "inline/", "linecheck/");
    expect(stored.map(({ value }) => new TextDecoder().decode(value)).join()).not.toContain("mia");
    await ports.settle(deleteThread(openStore(), "holder", { ports }));
    expect((await list("linecheck/")).length).toBeGreaterThan(0);
    // In virtual time, only a replica that starts reads the reminders of others.
    await start(graphs);
    await ports.advance(1_000);
    expect(log).toEqual(["holder", "next"]);
  });

  it("is repaired after any one of its writes has failed", async () => {
    for (let failing = 0, writes = 1; failing < writes; failing++) {
      const { ports, store, submit, log } = await deploy({ key, concurrency: 1 });
      writes = 0;
      const failOnce =
        <Args extends unknown[], Result>(write: (...args: Args) => Promise<Result>) =>
        (...args: Args) =>
          writes++ === failing ? Promise.reject(new AgentmaticError("Unavailable", "planned")) : write(...args);
      store.putDocument = failOnce(store.putDocument.bind(store));
      store.deleteDocument = failOnce(store.deleteDocument.bind(store));
      store.updateRun = failOnce(store.updateRun.bind(store));
      const jobs = [{ id: "1", workMs: 1_000 }, { id: "2" }, { id: "3", key: "other" }];
      for (const job of jobs) await submit(job).catch(() => submit(job));
      await ports.advance(60_000);
      expect([failing, log.toSorted(), log.indexOf("1") < log.indexOf("2")]).toEqual([failing, ["1", "2", "3"], true]);
    }
  });
});

it("halts a keyed run that reads ctx.previous, even if it catches the error", async () => {
  const { start, ports } = createDeployment();
  const job = workflow({ name: "job", key: () => "k" }, async (_: 0, ctx) => {
    await Promise.resolve()
      .then(() => ctx.previous)
      .catch(() => undefined);
    return "wrong";
  });
  const run = await (await start({ job })).graphs.job.submit(0);
  await expect(ports.settle(run.result())).rejects.toEqual(
    errorWith("FailedPrecondition", { reason: "previous-with-key" }, "ctx.store"),
  );
});

it("passes a permit to a run of another region without reading its input", async () => {
  const { start, ports, openStore } = createDeployment("eu-west-1");
  const ran: string[] = [];
  const define = (place: string) =>
    workflow({ name: "job", key: () => "k" }, (id: string, ctx) =>
      ctx.task("work", () => sleep(ports.timers, 1_000).then(() => ran.push(`${id} in ${place}`))),
    );
  const store = openStore();
  const reads = [vi.spyOn(store, "getRun"), vi.spyOn(store, "updateRun")];
  const [us, eu] = [
    await start({ job: define("us") }, { store, region: "us-east-1" }),
    await start({ job: define("eu") }),
  ];
  await us.graphs.job.submit("open");
  await eu.graphs.job.submit("pinned", { residency: "eu" });
  await ports.advance(20_000);
  // In virtual time, only a replica that starts reads the reminders of others.
  await start({ job: define("eu") });
  await ports.advance(5_000);
  expect(ran).toEqual(["open in us", "pinned in eu"]);
  const records = await Promise.all(reads.flatMap(({ mock }) => mock.results.map(({ value }) => value)));
  expect(records.filter((run) => run?.spec.residency && run.spec.input.length > 0)).toEqual([]);
});

it("keeps a line in the store of its zone, at a coordinator without the code", async () => {
  const stores = { eu: new MemoryStore(), us: new MemoryStore() };
  const open = (zone: "eu" | "us") => new MemorySaver({ store: stores[zone], zone });
  const gate = Promise.withResolvers<void>();
  const job = workflow({ name: "job", key: () => "k", concurrency: 1 }, (_: 0, ctx) =>
    ctx.task("work", () => gate.promise.then(() => ctx.runId)),
  );
  await using cluster = await InProcessCluster.start([], {
    workers: 1,
    perWorker: [{ graphs: [job.plan], saver: open("eu") }],
    saver: () => new RegionalSaver({ eu: open("eu"), us: open("us") }),
  });
  const client = cluster.asClient(new CompiledGraph(job.plan, {}));
  const runs = [
    await client.submit(0 as never, { runId: "eu::1" }),
    await client.submit(0 as never, { runId: "eu::2" }),
  ];
  const count = async (zone: "eu" | "us") => (await open(zone).listDocuments({ prefix: "line/", limit: 9 })).length;
  await expect.poll(() => count("eu")).toBe(2);
  expect([await count("us"), (await runs[1]!.get()).status]).toEqual([0, "queued"]);
  gate.resolve();
  expect(await Promise.all(runs.map((run) => run.result()))).toEqual(["eu::1", "eu::2"]);
});
