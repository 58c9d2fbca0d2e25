/** A task's retries on an app: through deploys, and as the runs API shows them. */
import { setTimeout } from "node:timers/promises";
import { expect, test } from "vitest";
import { createApp } from "../../../../adapters/app/mod.ts";
import { MemorySaver, type RetryPolicy, workflow } from "../../../../src/mod.ts";
import { createDeployment } from "../job-apps.ts";

const steady = { initialInterval: 20_000, backoffFactor: 1, jitter: false, logWarning: false };

/** A workflow whose task fails `failures` times, inside another task. */
function setup(retryPolicy: RetryPolicy, { failures = Number.POSITIVE_INFINITY, attemptMs = 0 } = {}) {
  const deployment = createDeployment();
  const { ports } = deployment;
  const delay = (ms: number) => new Promise<void>((resolve) => ports.timers.after(ms, resolve));
  const calls: { attempt: number; atMs: number }[] = [];
  const job = workflow("job", async (_: number, ctx) => {
    const send = async () => {
      calls.push({ attempt: ctx.retryAttempt, atMs: ports.clock.wallMs() });
      await delay(attemptMs);
      if (calls.length <= failures) throw new Error(`outage ${calls.length}`);
    };
    await ctx.task("outer", () => ctx.task({ name: "send", retryPolicy }, send));
  });
  // Starting an app imports modules, which can take longer than `ports.settle` waits for real I/O.
  const start = () => deployment.start({ job }, { slots: 1 });
  const readSend = async (app: Awaited<ReturnType<typeof start>>, runId: string) =>
    (await app.runs.listTasks({ runId })).tasks.find(({ name }) => name === "send");
  return { ...deployment, calls, start, readSend };
}

test("a retry keeps its count and due time through two deploys", async () => {
  const { ports, calls, start, readSend } = setup(steady);
  let app = await start();
  const { id } = await ports.settle(app.graphs.job.submit(0));
  for (let deploys = 0; deploys < 2; deploys++) {
    await ports.advance(2_000);
    await ports.settle(app.close());
    app = await start();
    await ports.advance(5_000);
    expect(await readSend(app, id)).toMatchObject({ status: "running", retryAtMs: calls.at(-1)!.atMs + 20_000 });
    await ports.advance(calls.at(-1)!.atMs + 20_000 - ports.clock.wallMs());
  }
  await expect(ports.settle(app.graphs.job.run(id).result())).rejects.toThrow("outage 3");
  expect(calls.map(({ attempt, atMs }) => [attempt, atMs - calls[0]!.atMs])).toEqual([
    [1, 0],
    [2, 20_000],
    [3, 40_000],
  ]);
  const history = [1, 2, 3].map((number) => ({ number, status: "failed", error: `Error: outage ${number}` }));
  expect(await readSend(app, id)).toMatchObject({ status: "failed", attempts: 3, history });
});

// An app does not drain on a virtual clock. A drain that waited for its end would exceed the test's timeout.
test.each([
  { delayMs: 3_600_000, siblingMs: 0, finished: ["sibling"] },
  { delayMs: 3_600_000, siblingMs: 1_200, finished: ["sibling"] },
  { delayMs: 1_200, siblingMs: 0, finished: ["sibling", "send"] },
])("a drain ends once only a late retry is left: %o", async ({ delayMs, siblingMs, finished }) => {
  const done: string[] = [];
  const failed = Promise.withResolvers<void>();
  const retryPolicy = { ...steady, initialInterval: delayMs, maxInterval: delayMs };
  const job = workflow("job", async (_: number, ctx) => {
    const send = () => {
      if (ctx.retryAttempt > 1) return done.push("send");
      failed.resolve();
      throw new Error("outage");
    };
    await Promise.all([
      ctx.task("outer", () => ctx.task({ name: "send", retryPolicy }, send)),
      ctx.task("sibling", () => setTimeout(siblingMs).then(() => done.push("sibling"))),
    ]);
  });
  const app = createApp({ name: crypto.randomUUID(), graphs: { job }, store: new MemorySaver(), logger: { log() {} } });
  await app.start();
  await app.graphs.job.submit(0);
  await failed.promise;
  await app.close({ drainMs: 1_800_000 });
  expect(done).toEqual(finished);
});

test("a paused retry frees its slot, and shows its count, due time and error until it is cancelled", async () => {
  const { ports, calls, start, readSend } = setup({ ...steady, pause: true });
  const app = await start();
  const run = await ports.settle(app.graphs.job.submit(0));
  await ports.settle(app.graphs.job.submit(0));
  await ports.advance(30_000);
  expect(calls.map(({ attempt }) => attempt)).toEqual([1, 1, 2, 2]);
  const waiting = await readSend(app, run.id);
  expect(waiting).toMatchObject({ status: "interrupted", attempts: 2, error: expect.stringContaining("outage") });
  expect((await run.get()).interrupts).toMatchObject([{ wait: { untilMs: waiting!.retryAtMs } }]);
  await ports.settle(run.cancel());
  await ports.advance(1_000);
  expect(await readSend(app, run.id)).toEqual(expect.not.objectContaining({ retryAtMs: expect.anything() }));
});

test.each([0, 2_500])("polling with attempts of %i ms takes no more space over time", async (attemptMs) => {
  const retryPolicy = { ...steady, initialInterval: 1_000, maxAttempts: Number.POSITIVE_INFINITY };
  const { ports, calls, start, readSend, openStore } = setup(retryPolicy, { failures: 40, attemptMs });
  const app = await start();
  const run = await ports.settle(app.graphs.job.submit(0, { threadId: "t" }));
  const measureAt = async (callCount: number) => {
    while (calls.length < callCount) await ports.advance(500);
    const { writes } = (await openStore().get("t", ""))!;
    return { count: writes.length, bytes: writes.reduce((sum, { data }) => sum + data.length, 0) };
  };
  const [early, late] = [await measureAt(15), await measureAt(40)];
  expect(late.count).toBe(early.count);
  expect(late.bytes).toBeLessThan(early.bytes * 1.1);
  await ports.settle(run.result());
  const { attempts, history } = (await readSend(app, run.id))!;
  expect(attempts).toBe(41);
  expect(history!.slice(-2)).toMatchObject([
    { number: 40, error: "Error: outage 40" },
    { number: 41, status: "succeeded" },
  ]);
});
