/** A limit refuses a run before it is accepted, and no backlog stops a run afterwards. */

import { describe, expect, it } from "vitest";
import { workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { maxHeldRuns } from "../../../../src/storage/waits/paused-thread.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { createDeployment } from "../job-apps.ts";

const hourMs = 3_600_000;

const queues = [{ max: 5 }, { perKey: { waiting: 5 } }, { scope: "cluster", perKey: { waiting: 5 } }] as const;

describe("a full queue", () => {
  it.each(queues)("admits repeated requests and the first answer to each question, under %j", async (queue) => {
    const { start, ports, openStore } = createDeployment();
    const block = workflow("block", (_: 0, ctx) => ctx.task("block", () => sleep(ports.timers, hourMs)));
    const ask = workflow("ask", (_: 0, ctx) =>
      Promise.all(
        ["a", "b"].map((name) =>
          ctx.task(name, async () => {
            const answer = ctx.interrupt(name);
            await sleep(ports.timers, 5_000);
            return answer;
          }),
        ),
      ),
    );
    const store = Object.defineProperty(openStore(), "shared", { value: true });
    const { graphs, runs } = await start({ block, ask }, { queue, store });
    const submit = (runId: string) => ports.settle(graphs.ask.submit(0, { tenant: "t", runId }));
    const run = await submit("first");
    for (let n = 0; n <= 5; n++)
      await ports.advance(200).then(() => ports.settle(graphs.block.submit(0, { tenant: "t", threadId: "t/busy" })));
    await ports.advance(1_000);
    await expect(submit("second")).rejects.toEqual(errorWith("ResourceExhausted"));
    expect((await submit("first")).id).toBe("first");

    const [{ threadId }, { interrupts }] = [await runs.get(run.id), await run.get()];
    const answer = (runId: string, index: number) =>
      ports.settle(runs.resume({ threadId, runId, answer: { [interrupts[index]!.id]: runId }, whenBusy: "enqueue" }));
    await answer("a", 0);
    await answer("b", 1);
    await expect(answer("again", 1)).rejects.toEqual(errorWith("ResourceExhausted"));
    expect(await ports.settle(run.result())).toEqual(["a", "b"]);
    await answer("a", 0);
  });

  it.each(queues)("admits wake-ups, answers and cancellations, under %j", async (queue) => {
    const { start, ports, openStore } = createDeployment();
    const block = workflow("block", (_: 0, ctx) => ctx.task("block", () => sleep(ports.timers, hourMs)));
    const wait = workflow("wait", (_: 0, ctx) => ctx.sleep(hourMs));
    const job = workflow({ name: "job", concurrency: 1 }, async (n: number, ctx) => {
      await ctx.sleep(5_000);
      await ctx.waitForSignal("go");
      ctx.interrupt("Go?");
      return n;
    });
    const { graphs } = await start(
      { job, block, wait },
      { queue, store: Object.defineProperty(openStore(), "shared", { value: true }) },
    );
    const submit = (n: number) => ports.settle(graphs.job.submit(n, { tenant: "t" }));
    const [holder, unwanted] = [await submit(0), await ports.settle(graphs.wait.submit(0, { tenant: "t" }))];
    for (let n = 0; n <= 5; n++)
      await ports.advance(200).then(() => ports.settle(graphs.block.submit(0, { tenant: "t", threadId: "t/busy" })));
    await ports.advance(1_000);
    await expect(submit(6)).rejects.toEqual(errorWith("ResourceExhausted"));
    await ports.settle(unwanted.cancel());
    await holder.signal("go");
    await ports.advance(10_000);
    await ports.settle(holder.answer((await holder.get()).interrupts[0]!.id, true));
    expect(await ports.settle(holder.result(), { limitMs: 10_000 })).toBe(0);
    expect((await unwanted.get()).status).toBe("cancelled");
  });
});

it("a thread refuses its 501st waiting run, even before it holds the others", async () => {
  const { start, ports } = createDeployment();
  const job = workflow("job", async (n: number, ctx) => {
    if (n > 0) return n;
    await ctx.task("work", () => sleep(ports.timers, 1_000));
    return await ctx.waitForSignal("go");
  });
  const { graphs } = await start({ job });
  const submit = (n: number) => graphs.job.submit(n, { runId: `r${n}`, threadId: "t", whenBusy: "hold" });
  for (let n = 0; n < maxHeldRuns; n++) await submit(n);
  await expect(submit(maxHeldRuns)).rejects.toEqual(errorWith("ResourceExhausted"));
  await ports.advance(2_000);
  const last = await submit(maxHeldRuns);
  await expect(submit(maxHeldRuns + 1)).rejects.toEqual(errorWith("ResourceExhausted"));
  await ports.advance(100);
  expect([(await submit(1)).id, (await last.get()).status]).toEqual(["r1", "queued"]);
});

it("holds every run that was queued behind a run before it paused", async () => {
  const { start, ports } = createDeployment();
  const job = workflow("job", async (n: number, ctx) => {
    if (n > 0) return n;
    await ctx.task("work", () => sleep(ports.timers, 1_000));
    return await ctx.waitForSignal("go");
  });
  const { graphs, runs } = await start({ job });
  const idOf = (n: number) => String(n).padStart(190, "0");
  for (let n = 0; n < 320; n++) await graphs.job.submit(n, { threadId: "t", runId: idOf(n), whenBusy: "enqueue" });
  await ports.advance(2_000);
  expect((await runs.get(idOf(319))).status).toBe("queued");
});

describe("a batch of due runs", () => {
  it.each([
    ["another tenant", { tenant: "small" }],
    ["a higher priority", { tenant: "big", priority: "high" }],
  ] as const)("does not put off the wake-up of %s", async (_, options) => {
    const { start, ports } = createDeployment();
    const size = 400;
    let started = 0;
    const count = workflow("count", (_: 0, ctx) =>
      ctx.task("count", () => sleep(ports.timers, 50).then(() => ++started)),
    );
    const { graphs } = await start({ count }, { slots: 16 });
    const startAt = ports.clock.wallMs() + 60_000;
    for (let n = 0; n < size; n++) await graphs.count.submit(0, { tenant: "big", startAt });
    const late = await graphs.count.submit(0, { ...options, startAt: startAt + 1 });
    expect(await ports.settle(late.result())).toBeLessThan(size / 2);
    await ports.advance(10_000);
    expect(started).toBe(size + 1);
  });
});
