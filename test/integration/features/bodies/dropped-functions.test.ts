/** What a dropped workflow function leaves behind in an app: hand-offs, locks, limiters and requests. */
import { setImmediate } from "node:timers/promises";
import { describe, expect, test } from "vitest";
import { MemorySaver, type WorkflowContext, workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { inApp } from "../../../support/in-app.ts";
import { startLoopbackService } from "../../../support/network/loopback-service.ts";
import { until } from "../../../support/wait.ts";

type Body = (ctx: WorkflowContext<number>) => unknown;

const minuteMs = 60_000;
const define = (body: Body, name = "job") => workflow(name, (_: number, ctx) => body(ctx));
const work = (ctx: WorkflowContext<number>, ms: number) => ctx.task("work", () => sleep(ctx.ports.timers, ms));

function createLock(): <T>(job: () => Promise<T>) => Promise<T> {
  const waiting: (() => void)[] = [];
  let isHeld = false;
  return async (job) => {
    if (isHeld) await new Promise<void>((resolve) => waiting.push(resolve));
    isHeld = true;
    try {
      return await job();
    } finally {
      isHeld = waiting.length > 0;
      waiting.shift()?.();
    }
  };
}

async function start(body: Body, other: Body = body) {
  const ports = virtualPorts();
  const app = await inApp({ job: define(body), other: define(other, "other") }, undefined, ports);
  const submit = (graph: "job" | "other" = "job", input = 0) => ports.settle(app.graphs[graph].submit(input));
  const readLog = async (runId: string) =>
    (await ports.settle(app.runs.getLog({ runId }))).lines.map(({ message }) => message);
  return { ports, submit, readLog };
}

// An app does not drain on a virtual clock.
describe("a closing app hands a workflow off without an error", () => {
  const retryPolicy = { initialInterval: 50_000, jitter: false, logWarning: false };
  test.each<[string, number, Body]>([
    [
      "between two tasks",
      1_000,
      async (ctx) => {
        for (;;) await work(ctx, 5);
      },
    ],
    [
      "in a retry's delay",
      30_000,
      (ctx) => ctx.task({ name: "call", retryPolicy }, () => Promise.reject(new Error("outage"))),
    ],
    ["in a task that is cut off", 0, (ctx) => ctx.task("slow", () => sleep(ctx.ports.timers, minuteMs, ctx.signal))],
  ])("%s", async (_, drainMs, body) => {
    const [saver, started, blocks] = [new MemorySaver(), Promise.withResolvers<void>(), [] as unknown[]];
    const job = define(async (ctx) => {
      try {
        await Promise.all([body(ctx), ctx.task("start", () => undefined).then(started.resolve)]);
      } catch (error) {
        blocks.push(error);
      }
    });
    const app = await inApp({ job }, saver);
    const { id } = await app.graphs.job.submit(0);
    await started.promise;
    await app.close({ drainMs });
    await setImmediate();
    expect([(await saver.getRun(id))!.state.status, blocks]).toEqual(["queued", []]);
  });
});

describe("a replay that waits for the lock of its dropped function", () => {
  test.each<[string, Body]>([
    ["before its first call", () => undefined],
    ["after a task", (ctx) => work(ctx, 1)],
  ])("%s is logged, halts, and continues once the lock is free", async (_, before) => {
    let lock = createLock();
    const { ports, submit, readLog } = await start(
      async (ctx) => {
        await before(ctx);
        return await lock(() => ctx.sleep(1_000).then(() => "done"));
      },
      (ctx) => work(ctx, 10 * minuteMs),
    );
    const run = await submit();
    await ports.advance(5_000);
    // A run that begins after the stall cannot hold the lock.
    await submit("other");
    await ports.advance(4_000);
    expect(await readLog(run.id)).toEqual([]);
    await ports.advance(11_000);
    expect(await readLog(run.id)).toEqual([expect.stringContaining("#replay-stalled")]);
    await ports.advance(4 * minuteMs);
    expect(await ports.settle(run.get())).toMatchObject({ status: "running" });
    await expect(ports.settle(run.result(), { limitMs: minuteMs })).rejects.toEqual(
      errorWith("FailedPrecondition", { reason: "replay-stalled" }),
    );
    lock = createLock();
    await ports.settle(run.retry());
    expect(await ports.settle(run.result())).toBe("done");
  });
});

describe("a busy limiter that runs share halts nothing", () => {
  test.each([
    { busyWith: "many runs", graph: "job", count: 8, taskMs: minuteMs },
    { busyWith: "one long task", graph: "job", count: 1, taskMs: 8 * minuteMs },
    { busyWith: "the runs of another workflow", graph: "other", count: 8, taskMs: minuteMs },
    { busyWith: "long tasks of another workflow", graph: "other", count: 2, taskMs: 8 * minuteMs },
  ] as const)("if it is busy with $busyWith", async ({ graph, count, taskMs }) => {
    const limit = createLock();
    let ms = 1;
    const { ports, submit } = await start(async (ctx) => {
      await limit(() => work(ctx, ms));
      return await ctx.waitForSignal("go");
    });
    const run = await submit();
    await ports.advance(1_000);
    ms = taskMs;
    for (let index = 0; index < count; index++) await submit(graph);
    await ports.advance(1_000);
    await ports.settle(run.signal("go", "done"));
    const startMs = ports.clock.wallMs();
    expect(await ports.settle(run.result())).toBe("done");
    expect(ports.clock.wallMs() - startMs).toBeGreaterThan(7 * minuteMs);
  });
});

test("a limiter gets its slot back from a task whose retry pauses the run", async () => {
  const limit = createLock();
  const retryPolicy = { initialInterval: 60 * minuteMs, maxInterval: 60 * minuteMs, logWarning: false };
  const { ports, submit } = await start(
    (ctx) => limit(() => ctx.task({ name: "call", retryPolicy }, () => Promise.reject(new Error("outage")))),
    (ctx) => limit(() => ctx.task("call", () => "done")),
  );
  await submit();
  await ports.advance(1_000);
  expect(await ports.settle((await submit("other")).result(), { limitMs: minuteMs })).toBe("done");
});

test("a replay may take as long for plain I/O as the first execution", async () => {
  const { ports, submit, readLog } = await start(async (ctx) => {
    await new Promise<void>((resolve) => ctx.ports.timers.after(6 * minuteMs, resolve));
    await ctx.sleep(1_000);
  });
  const run = await submit();
  await ports.settle(run.result());
  expect(await readLog(run.id)).toEqual([]);
});

test("requests after a thrown pause get one line in the run's log", async () => {
  using service = await startLoopbackService();
  const job = define(async (ctx) => {
    try {
      return ctx.interrupt("ok?");
    } catch (error) {
      await Promise.all(["failed", "released"].map((path) => fetch(`${service.url}/${path}`)));
      throw error;
    }
  });
  const app = await inApp({ job });
  const { id } = await app.graphs.job.submit(0);
  await until(() => service.received.length === 2, { what: "the requests" });
  await until(async () => (await app.runs.get(id)).status === "interrupted", { what: "the pause" });
  expect((await app.runs.getLog({ runId: id })).lines).toMatchObject([
    { level: "warn", message: expect.stringContaining("#replay-pause-caught") },
  ]);
});
