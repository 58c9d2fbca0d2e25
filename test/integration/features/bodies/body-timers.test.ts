/** A replay does not wait for a timer that only its old clock has caused. The timers here are real, and the run's age is virtual. */
import { setTimeout as delay } from "node:timers/promises";
import { expect, test } from "vitest";
import { type WorkflowContext, workflow } from "../../../../src/mod.ts";
import { sleep } from "../../../../src/ports.ts";
import { hourMs, Site } from "../../../support/simulation/site.ts";

type Context = WorkflowContext<string>;
type Wait = (ms: number) => Promise<unknown>;

const waits: Record<string, Wait> = {
  setTimeout: (ms) => new Promise((resolve) => setTimeout(resolve, ms)),
  "node:timers/promises": (ms) => delay(ms),
};

/** Like p-throttle, it waits for the window of its latest call. */
function createThrottle(wait: Wait): <T>(job: () => Promise<T>) => Promise<T> {
  let windowMs = 0;
  return (job) => {
    const nowMs = Date.now();
    windowMs = Math.max(windowMs, nowMs);
    return windowMs > nowMs ? wait(windowMs - nowMs).then(job) : job();
  };
}

/** Wakes a run after an hour, in which another has started. Returns the first one's status a few seconds later. */
async function wakeOldRun(before: (ctx: Context, site: Site) => unknown): Promise<string> {
  const site = new Site();
  const flow = workflow("flow", async (_: string, ctx) => {
    await before(ctx, site);
    await ctx.waitForSignal("paid");
  });
  await site.deploy({ flow });
  await site.submit("old");
  await site.ports.advance(hourMs);
  await site.submit("new");
  await site.signal("old", "paid");
  return (await site.get("old")).status;
}

test.each(Object.entries(waits))("a throttle that uses %s does not stall a woken run", async (_name, wait) => {
  const throttle = createThrottle(wait);
  const status = await wakeOldRun(async (ctx) => {
    const call = (id: string) => throttle(() => ctx.task({ name: "bill", id }, () => id));
    await call("first");
    await Promise.all(["a", "b", "c"].map(call));
  });
  expect(status).toBe("succeeded");
});

test("a timeout does not fire early around a call, around I/O that the first execution awaited, or around brief I/O", async () => {
  let [executionCount, firedCount] = [0, 0];
  const withTimeout = async (work: () => Promise<unknown>) => {
    Date.now();
    const timer = setTimeout(() => firedCount++, hourMs);
    await work().finally(() => clearTimeout(timer));
  };
  const status = await wakeOldRun(async (ctx, { ports }) => {
    const isReplay = ++executionCount > 2;
    await withTimeout(() => ctx.task("slow", () => sleep(ports.timers, 500)));
    await withTimeout(() => sleep(ports.timers, 1_000));
    await ctx.task("after I/O", () => true);
    await withTimeout(async () => isReplay && (await sleep(ports.timers, 100)));
    await ctx.task("after cached I/O", () => true);
  });
  expect([status, firedCount]).toEqual(["succeeded", 0]);
});

test.each(["before", "after"])(
  "a timeout that is set %s a call does not fire early while a busy limiter delays the replay",
  async (order) => {
    let [executionCount, firedCount] = [0, 0];
    const status = await wakeOldRun(async (ctx, { ports }) => {
      const limit = <T>(job: () => Promise<T>) => (++executionCount > 2 ? sleep(ports.timers, 1_000).then(job) : job());
      const bill = () => limit(() => ctx.task("bill", () => true));
      Date.now();
      const early = order === "after" ? bill() : undefined;
      const timer = setTimeout(() => firedCount++, hourMs);
      await (early ?? bill()).finally(() => clearTimeout(timer));
    });
    expect([status, firedCount]).toEqual(["succeeded", 0]);
  },
);
