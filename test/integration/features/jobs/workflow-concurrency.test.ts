/** The `concurrency` option of a workflow, over replicas of an app in virtual time. The scenario suite kills real workers. */

import { describe, expect, it } from "vitest";
import { z } from "zod";
import { type JobOptions, workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { writeDocument } from "../../../../src/run/store/collections.ts";
import { quotaKey } from "../../../../src/run/store/quota-document.ts";
import { sweepQuotas } from "../../../../src/scheduler/cleanup/cleanup-sweeps.ts";
import { erase } from "../../../../src/storage/savers.ts";
import { checkCrashes } from "../../../../src/testing/mod.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { replayable } from "../../../support/seed.ts";
import { createDeployment } from "../job-apps.ts";

interface Job {
  readonly key?: string;
  readonly id?: string;
  readonly workMs?: number;
  readonly first?: "sleep" | "signal" | "ask" | "fail";
  readonly next?: Job;
}

const byKey = (limit: number) => ({ limit, key: ({ key = "" }: Job) => key });
const whileExecuting = { limit: 1, releaseWhileWaiting: true };

async function deploy(concurrency: NonNullable<JobOptions<Job>["concurrency"]>, options = {}) {
  const deployment = createDeployment();
  const { ports, start, openStore } = deployment;
  const [active, peaks, log] = [new Map<string, number>(), {} as Record<string, number>, [] as string[]];
  const failed = new Set<string>();
  const cleanup = ({ id }: Job) => void log.push(`cleanup ${id}`);
  const job = workflow({ name: "job", concurrency, cleanup: cleanup as never }, async (input: Job, ctx) => {
    const { key = "", id = "", workMs = 100, first, next } = input;
    if (first === "sleep") await ctx.sleep(1_000);
    if (first === "signal") await ctx.waitForSignal("go");
    if (first === "ask") ctx.interrupt("Go?");
    if (first === "fail" && !failed.has(ctx.threadId) && failed.add(ctx.threadId)) throw new Error("once");
    await ctx.task("work", async () => {
      active.set(key, (active.get(key) ?? 0) + 1);
      peaks[key] = Math.max(peaks[key] ?? 0, active.get(key)!);
      await sleep(ports.timers, workMs, ctx.signal).finally(() => active.set(key, active.get(key)! - 1));
      log.push(id);
    });
    return next ? await ctx.continueAsNew(next) : id;
  });
  const parent = workflow("parent", (input: Job, ctx) => Promise.all([1, 2].map(() => ctx.runChild(job, input))));
  const graphs = { job, parent, other: workflow("other", () => "free") };
  const [a, b] = [await start(graphs, options), await start(graphs, options)];
  const documents = async () =>
    (
      await Promise.all(
        ["line/", "inline/", "linecheck/"].map((prefix) => openStore().listDocuments({ prefix, limit: 100 })),
      )
    ).flat();
  return { ...deployment, a, b, peaks, log, documents };
}

describe("a workflow's concurrency", () => {
  it.each([false, true])(
    "holds for each key, however its runs start or continue (releaseWhileWaiting: %s)",
    (releaseWhileWaiting) =>
      replayable(async (random) => {
        const { a, b, ports, peaks, log, documents } = await deploy({ ...byKey(2), releaseWhileWaiting });
        const paused = [];
        for (const first of ["fail", "signal", "ask"] as const)
          paused.push(await a.graphs.job.submit({ key: "x", id: first, first }));
        await ports.advance(1_000);
        log.length = 0;
        for (let n = 0; n < 12; n++) {
          const [{ graphs, runs }, key] = [random() < 0.5 ? a : b, n % 2 ? "x" : "y"];
          const input = { key, workMs: 200 + Math.floor(random() * 400) };
          await graphs.job.submit({ ...input, first: "sleep" });
          await graphs.job.submit(input, { delayMs: 300 });
          await runs.submit({ graph: "job", input });
          if (n < 2) await graphs.parent.submit(input);
          if (n < 2) await runs.putSchedule({ scheduleId: `s${n}`, atMs: 0, run: { graph: "job", input } });
        }
        const [failed, signalled, asking] = paused;
        await signalled!.signal("go");
        await asking!.answer((await asking!.get()).interrupts[0]!.id, true);
        await b.runs.retry(failed!.id, { afterCleanup: true });
        await ports.advance(60_000);
        expect([log.length, peaks, await documents()]).toEqual([12 * 3 + 4 + 2 + 3, { x: 2, y: 2 }, []]);
      }),
  );

  it("leaves a waiting run no slot, and explains its wait at every replica", async () => {
    const { a, b, ports, peaks } = await deploy(1, { slots: 2 });
    await a.graphs.job.submit({ workMs: 60_000 });
    const waiting = [];
    for (let n = 0; n < 5; n++) waiting.push(await a.graphs.job.submit({}));
    await ports.advance(1_000);
    expect(await ports.settle(a.graphs.other.invoke(0, { threadId: "o" }), { limitMs: 100 })).toBe("free");
    const message = '"job" has reached its concurrency limit of 1.';
    for (const { runs } of [a, b])
      expect(await runs.get(waiting[0]!.id)).toMatchObject({ status: "queued", waiting: { reason: "limit", message } });
    expect([(await a.runs.workers()).queueDepth, peaks]).toEqual([0, { "": 1 }]);
  });

  it("gives other tenants their turns during a backlog", async () => {
    const { a, b, ports, log } = await deploy(1);
    for (let n = 0; n < 40; n++) await a.graphs.job.submit({ id: "bulk", workMs: 500 }, { tenant: "bulk" });
    await ports.advance(1_000);
    await b.graphs.job.submit({ id: "tenant" }, { tenant: "small" });
    await ports.advance(1_500);
    expect(log).toContain("tenant");
  });

  it("does not count a waiting run against its tenant", async () => {
    const { a, ports } = await deploy(1, { queue: { perKey: { concurrency: 2 } } });
    for (let n = 0; n < 4; n++) await a.graphs.job.submit({ workMs: 60_000 }, { tenant: "t" });
    await ports.advance(1_000);
    const other = await a.graphs.other.submit(0, { tenant: "t" });
    expect(await ports.settle(other.result(), { limitMs: 1_000 })).toBe("free");
  });

  it("lets a workflow with a limit of 1 await its own children", async () => {
    const { start, ports } = createDeployment();
    const tree = workflow({ name: "tree", concurrency: 1 }, async (depth: number, ctx): Promise<number> => {
      const counts = depth === 0 ? [1] : await Promise.all([0, 1].map(() => ctx.runChild(tree, depth - 1)));
      return counts.reduce((sum, count) => sum + count);
    });
    const run = await (await start({ tree })).graphs.tree.submit(2);
    expect(await ports.settle(run.result(), { limitMs: 30_000 })).toBe(4);
  });

  it("ends and cleans up a waiting run without a permit", async () => {
    const { a, b, ports, log } = await deploy(whileExecuting);
    const begin = (id: string, options = {}) => a.graphs.job.submit({ id, first: "sleep" }, options);
    const [here, there, late] = [await begin("here"), await begin("there"), await begin("late", { timeout: 3_000 })];
    await ports.advance(300);
    await a.graphs.job.submit({ workMs: 600_000 });
    const fresh = await begin("fresh", { timeout: 2_000 });
    const delayed = await begin("delayed", { delayMs: 600_000 });
    await ports.advance(1_000);
    expect((await delayed.get()).status).toBe("queued");
    await here.cancel();
    await b.graphs.job.run(there.id).cancel();
    await ports.advance(5_000);
    expect(log.sort()).toEqual(["cleanup here", "cleanup late", "cleanup there"]);
    expect((await Promise.all([here, there, late, fresh].map((run) => run.get()))).map(({ error }) => error)).toEqual(
      ["Cancelled", "Cancelled", "DeadlineExceeded", "DeadlineExceeded"].map((code) =>
        expect.objectContaining({ code }),
      ),
    );
  });

  it("changes the permit at a round with another key, and keeps it otherwise", async () => {
    const { a, ports, peaks, log } = await deploy(byKey(1));
    await a.graphs.job.submit({ key: "y", id: "holder", workMs: 5_000 });
    const mover = await a.graphs.job.submit({
      key: "x",
      id: "x1",
      next: { key: "x", id: "x2", next: { key: "y", id: "y" } },
    });
    await ports.advance(10);
    await a.graphs.job.submit({ key: "x", id: "behind" });
    expect(await ports.settle(mover.result())).toBe("y");
    expect([log, peaks]).toEqual([["x1", "x2", "behind", "holder", "y"], { x: 1, y: 1 }]);
  });

  it("passes the deploy check between two keys and before a delayed start, and the crash check", async () => {
    const { a, ports } = await deploy(byKey(1));
    await a.graphs.job.submit({ key: "y", workMs: 600_000 });
    await a.graphs.job.submit({ key: "x", next: { key: "y" } });
    await a.graphs.job.submit({ key: "z" }, { delayMs: 600_000 });
    await ports.advance(1_000);
    expect(await ports.settle(a.checkDeploy())).toMatchObject({ ok: true });
    const limited = workflow({ name: "limited", concurrency: 1 }, (n: number, ctx) => ctx.task("double", () => n * 2));
    await checkCrashes({ graph: limited, input: 1 });
  });

  it("computes the key from the parsed input, and fails a run that has none", async () => {
    const { start, ports } = createDeployment();
    const keys: unknown[] = [];
    const key = (id: string) => {
      keys.push(id);
      return id === "a!" ? id : id === "b!" ? (7 as never) : JSON.parse(id);
    };
    const input = z.string().transform((id) => `${id}!`);
    const job = workflow({ name: "job", input, concurrency: { limit: 1, key } }, (_id, ctx) => ctx.sleep(1_000));
    const { graphs, runs } = await start({ job });
    await ports.settle(graphs.job.invoke("a", { threadId: "a" }));
    expect(new Set(keys)).toEqual(new Set(["a!"]));
    for (const id of ["b", "c"])
      await expect(ports.settle(graphs.job.invoke(id, { threadId: id }))).rejects.toEqual(
        invalidField("concurrency.key"),
      );
    await expect(runs.submit({ graph: "job", input: 5 })).rejects.toEqual(errorWith("InvalidArgument"));
  });

  it("stores no key, and frees an erased user's permit", async () => {
    const { a, ports, log, documents, openStore } = await deploy(byKey(1));
    await a.graphs.job.submit({ key: "mia@example.com", workMs: 600_000 }, { user: "mia" });
    await a.graphs.job.submit({ key: "mia@example.com", id: "next" }, { user: "max" });
    await ports.advance(1_000);
    expect((await documents()).map(({ key, value }) => key + new TextDecoder().decode(value)).join()).not.toContain(
      "mia",
    );
    await ports.settle(erase(openStore(), { user: "mia" }, { ports, cancel: true }));
    await ports.advance(20_000);
    expect([log.at(-1), await documents()]).toEqual(["next", []]);
  });

  it("sweeps the quota that a dead process has left", async () => {
    const { ports, openStore } = createDeployment();
    const quota = { format: 1, permits: [["gone", 1]], waiting: [], blocked: [["dead", { untilMs: 1 }]], fullMs: 0 };
    const [key, value] = [quotaKey("acme"), new TextEncoder().encode(JSON.stringify(quota))];
    await writeDocument(openStore(), { key, value, version: "1", expected: null });
    await sweepQuotas(openStore(), ports);
    expect(await openStore().getDocument(key)).toBeUndefined();
  });

  it("refuses a subgraph, and warns once without an app", async () => {
    const { ports } = createDeployment();
    const logged: string[] = [];
    const logger = { log: (level: string) => void logged.push(level) };
    const job = workflow({ name: "job", concurrency: 1, ports: { ...ports, logger } }, (n: number) => n);
    expect([await job.invoke(1), await job.invoke(2), logged]).toEqual([1, 2, ["warn"]]);
    await expect(workflow("outer", (_: 0, ctx) => job.invoke(1, ctx)).invoke(0)).rejects.toThrow(/runChild/);
  });

  it.each([
    0,
    5_001,
    { limit: 1, name: "" },
    { limit: 1, maxWaiting: 0 },
    1.5,
    "5",
    { limit: 0 },
    { limit: 1, key: "account" },
    { limit: 1, releaseWhileWaiting: 1 },
    { max: 1 },
  ])("refuses %j", (concurrency) => {
    const define = () => workflow({ name: "job", concurrency: concurrency as never }, () => 1);
    expect(define).toThrow(errorWith("InvalidArgument"));
  });
});
