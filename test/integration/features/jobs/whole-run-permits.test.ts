/** A workflow's permit lasts from its run's first task to its end. */

import { describe, expect, it, vi } from "vitest";
import { z } from "zod";
import { type JobOptions, workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { scopeRunsToTenant } from "../../../../src/run/auth/tenant-isolation.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { createDeployment } from "../job-apps.ts";

interface Job {
  readonly id: string;
  readonly key?: string;
  readonly wait?: "sleep" | "signal" | "question" | "retry" | "child";
  readonly workMs?: number;
  readonly children?: readonly Job[];
}

const hourMs = 3_600_000;

async function deploy(concurrency: NonNullable<JobOptions<Job>["concurrency"]> = 1, options = {}) {
  const deployment = createDeployment();
  const { ports, start } = deployment;
  const log: string[] = [];
  const nap = workflow("nap", (_: 0, ctx) => ctx.sleep(60_000));
  const job = workflow({ name: "job", concurrency }, async (input: Job, ctx): Promise<string> => {
    const { id, wait, workMs = 0, children = [] } = input;
    await ctx.task("begin", () => sleep(ports.timers, workMs).then(() => void log.push(`+${id}`)));
    if (wait === "sleep") await ctx.sleep(60_000);
    if (wait === "signal") await ctx.waitForSignal("go");
    if (wait === "question") ctx.interrupt("Go?", { schema: z.boolean() });
    if (wait === "child") await ctx.runChild(nap, 0);
    if (wait === "retry")
      await ctx.task({ name: "call", retryPolicy: { initialInterval: 60_000, jitter: false, pause: true } }, () => {
        if (ctx.retryAttempt === 1) throw Object.assign(new Error("Service Unavailable"), { status: 503 });
      });
    await Promise.all(children.map((child) => ctx.runChild(job, child, { id: child.id })));
    await ctx.task("end", () => void log.push(`-${id}`));
    return id;
  });
  const graphs = { job, nap };
  const [a, b] = [await start(graphs, options), await start(graphs, options)];
  return { ...deployment, a, b, graphs, seen: () => log.join(" ") };
}

describe("a permit", () => {
  it.each(["sleep", "signal", "question", "retry", "child"] as const)(
    "lasts through a %s and a restart",
    async (wait) => {
      const { a, b, ports, seen, start, graphs } = await deploy();
      const { id } = await a.graphs.job.submit({ id: "1", wait });
      await ports.advance(100);
      await b.graphs.job.submit({ id: "2" });
      await ports.settle(a.close());
      await start(graphs);
      await ports.advance(20_000);
      expect(seen()).toBe("+1");
      const first = b.graphs.job.run(id);
      if (wait === "signal") await first.signal("go");
      if (wait === "question") await first.answer((await first.get()).interrupts[0]!.id, true);
      await ports.advance(120_000);
      expect(seen()).toBe("+1 -1 +2 -2");
    },
  );

  it("outlasts a rejected answer, and ends with a cancellation", async () => {
    const { a, ports, seen } = await deploy();
    const first = await a.graphs.job.submit({ id: "1", wait: "question" });
    await a.graphs.job.submit({ id: "2" });
    await ports.advance(100);
    await ports.settle(first.answer((await first.get()).interrupts[0]!.id, "maybe").catch(() => undefined));
    await ports.advance(10_000);
    expect(seen()).toBe("+1");
    await ports.settle(first.cancel());
    await ports.advance(5_000);
    expect(seen()).toBe("+1 +2 -2");
  });

  it("is not held by a delayed run, or under releaseWhileWaiting", async () => {
    const [whole, loose] = [await deploy(), await deploy({ limit: 1, releaseWhileWaiting: true })];
    await whole.a.graphs.job.submit({ id: "1" }, { delayMs: hourMs });
    await loose.a.graphs.job.submit({ id: "1", wait: "signal" });
    for (const { a, ports } of [whole, loose]) await ports.settle((await a.graphs.job.submit({ id: "2" })).result());
    expect([whole.seen(), loose.seen()]).toEqual(["+2 -2", "+1 +2 -2"]);
  });

  it("is shared with one line of descendants at a time, ahead of other runs", async () => {
    const { a, b, ports, seen } = await deploy();
    await a.graphs.job.submit({
      id: "p",
      workMs: 3_000,
      children: [{ id: "c", children: [{ id: "g" }] }, { id: "d" }],
    });
    await ports.advance(10);
    await ports.settle((await b.graphs.job.submit({ id: "x" })).result(), { limitMs: 60_000 });
    expect(["+p +c +g -g -c +d -d -p +x -x", "+p +d -d +c +g -g -c -p +x -x"]).toContain(seen());
  });

  it("does not keep out the input that replaces its run, or is held behind it", async () => {
    const { a, ports, seen } = await deploy({ limit: 1, key: ({ key = "" }) => key });
    await a.graphs.job.submit({ id: "other", key: "full", wait: "signal" });
    await a.graphs.job.submit({ id: "1", wait: "question" }, { threadId: "t" });
    await ports.advance(100);
    await a.graphs.job.submit({ id: "2", wait: "sleep" }, { threadId: "t" });
    await ports.advance(100);
    await a.graphs.job.submit({ id: "3" }, { threadId: "t", whenBusy: "hold" });
    await a.graphs.job.submit({ id: "4", key: "full" }, { threadId: "t", whenBusy: "hold" });
    await ports.advance(120_000);
    expect(seen()).toBe("+other +1 +2 -2 +3 -3");
  });

  it("goes to the runs that wait for it before a new one", async () => {
    const { a, ports, seen } = await deploy();
    const ids = Array.from({ length: 30 }, (_, n) => String(n));
    for (const id of ids) {
      await a.graphs.job.submit({ id, workMs: 150 });
      await ports.advance(97);
    }
    await ports.advance(20_000);
    expect(seen()).toBe(ids.map((id) => `+${id} -${id}`).join(" "));
  });

  it("has a holder that every replica names, but not to another tenant", async () => {
    const { a, b, ports } = await deploy();
    await a.graphs.job.submit({ id: "1", wait: "signal" }, { tenant: "x", runId: "x/1" });
    for (const tenant of ["x", "y"]) await a.graphs.job.submit({ id: "2" }, { tenant, runId: `${tenant}/2` });
    await ports.advance(1_000);
    const as = (tenant: string) => scopeRunsToTenant(b.runs, tenant, ports.ids);
    expect((await as("x").get("2")).waiting?.blockedBy).toEqual([{ runId: "1", reason: "signal" }]);
    expect((await as("y").get("2")).waiting).not.toHaveProperty("blockedBy");
    await expect(as("x").releasePermit!("1")).rejects.toEqual(errorWith("PermissionDenied"));
  });

  it("is taken again by a run that has lost it, and cannot be released while that executes", async () => {
    const { a, ports, seen } = await deploy();
    const first = await a.graphs.job.submit({ id: "1", wait: "sleep" });
    const second = await a.graphs.job.submit({ id: "2", workMs: 100_000 });
    await ports.advance(1_000);
    await a.runs.releasePermit(first.id);
    await ports.advance(5_000);
    await expect(a.runs.releasePermit(second.id)).rejects.toEqual(errorWith("FailedPrecondition"));
    await ports.settle(first.result());
    expect(seen()).toBe("+1 +2 -2 -1");
  });

  it("is inspected without reading its holder's input", async () => {
    const { start, graphs, ports, openStore, a } = await deploy();
    const holder = await a.graphs.job.submit({ id: "1", workMs: hourMs });
    await ports.advance(100);
    const store = openStore();
    const getRun = vi.spyOn(store, "getRun");
    await start(graphs, { store });
    await ports.advance(500);
    const holderReads = getRun.mock.calls.filter(([runId]) => runId === holder.id).map(([, options]) => options);
    expect(holderReads).toEqual([{ omitInput: true }]);
  });
});

describe("a run with unfinished work", () => {
  async function rollBack(releaseWhileWaiting: boolean, change: "patch" | "order") {
    const { start, ports } = createDeployment();
    const define = (isNew: boolean) =>
      workflow(
        {
          name: "order",
          concurrency: { limit: 1, releaseWhileWaiting },
          patches: isNew && change === "patch" ? ["p"] : [],
        },
        async (waits: boolean, ctx) => {
          if (isNew && change === "patch") ctx.patched("p");
          await ctx.task(isNew || change === "patch" ? "charge" : { name: "charge", id: "card" }, () => 1);
          if (waits) await ctx.sleep(60_000);
          return "shipped";
        },
      );
    const released = await start({ order: define(true) });
    const stuck = await released.graphs.order.submit(true);
    await ports.advance(1_000);
    await ports.settle(released.close());
    const app = await start({ order: define(false) });
    await ports.advance(120_000);
    const next = await app.graphs.order.submit(false);
    await ports.advance(10_000);
    return { app, ports, stuck: app.graphs.order.run(stuck.id), next };
  }

  it.each(["patch", "order"] as const)("keeps its permit after a changed %s, until it is cancelled", async (change) => {
    const { ports, stuck, next } = await rollBack(false, change);
    expect([(await stuck.get()).status, (await next.get()).status]).toEqual([
      change === "patch" ? "queued" : "failed",
      "queued",
    ]);
    await ports.settle(stuck.cancel());
    expect(await ports.settle(next.result(), { limitMs: 10_000 })).toBe("shipped");
  });

  it.each([
    ["patch", "no-worker"],
    ["order", "halted"],
  ] as const)("is named after a changed %s, and an operator frees its permit", async (change, reason) => {
    const { app, ports, stuck, next } = await rollBack(false, change);
    const { status } = await stuck.get();
    expect((await app.runs.get(next.id)).waiting?.blockedBy).toEqual([{ runId: stuck.id, reason }]);
    await app.runs.releasePermit(stuck.id);
    expect([await ports.settle(next.result(), { limitMs: 10_000 }), (await stuck.get()).status]).toEqual([
      "shipped",
      status,
    ]);
  });

  it.each(["patch", "order"] as const)("holds none after a changed %s under releaseWhileWaiting", async (change) => {
    expect((await (await rollBack(true, change)).next.get()).status).toBe("succeeded");
  });
});

describe("a task that is slow to stop", () => {
  async function deploySync(timeout?: number) {
    const { start, ports, warnings } = createDeployment();
    const log: string[] = [];
    const options = { name: "write", ...(timeout && { timeout, retryPolicy: { initialInterval: 1 } }) };
    const sync = workflow(
      { name: "sync", concurrency: 1, cleanup: () => void log.push("cleanup") },
      (ms: number, ctx) =>
        ctx.task(options, async () => {
          ctx.signal.addEventListener("abort", () => ms > 0 && ctx.retryAttempt === 1 && log.push("told"));
          await sleep(ports.timers, ctx.retryAttempt === 1 ? ms : 0);
          log.push(`wrote ${ms}/${ctx.retryAttempt}`);
        }),
    );
    const { graphs } = await start({ sync });
    return { sync: graphs.sync, ports, warnings, writes: () => log.filter((line) => line !== "told"), log };
  }

  it.each(["cancel", "timeout"])("returns before the cleanup and the next run, after a %s", async (how) => {
    const { sync, ports, log, writes } = await deploySync();
    const first = await sync.submit(5_000, how === "timeout" ? { timeout: 1_000 } : {});
    const second = await sync.submit(0);
    await ports.advance(500);
    if (how === "cancel") await ports.settle(first.cancel());
    await ports.settle(second.result());
    expect([log[0], writes()]).toEqual(["told", ["wrote 5000/1", "cleanup", "wrote 0/1"]]);
  });

  it("returns before its own retry", async () => {
    const { sync, ports, writes } = await deploySync(1_000);
    await ports.settle((await sync.submit(5_000)).result());
    expect(writes()).toEqual(["wrote 5000/1", "wrote 5000/2"]);
  });

  it("is given up after 30 seconds", async () => {
    const { sync, ports, warnings } = await deploySync();
    const [first, second] = [await sync.submit(hourMs), await sync.submit(0)];
    await ports.advance(500);
    void first.cancel();
    await ports.advance(29_000);
    expect((await second.get()).status).toBe("queued");
    await ports.settle(second.result(), { limitMs: 5_000 });
    expect(warnings).toEqual([expect.stringContaining("has not returned")]);
  });
});
