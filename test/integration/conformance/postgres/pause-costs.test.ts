/** How many calls an app makes to Postgres for one run. Time advances only while none is in flight, so the counts are exact. */
import { setImmediate } from "node:timers/promises";
import { expect, test } from "vitest";
import { type NodeRunContext, workflow } from "../../../../src/mod.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";
import { inApp } from "../../../support/in-app.ts";
import { PostgresFixture } from "./fixture.ts";

/** Heartbeats and polls serve all runs at once. */
const periodic = /^(?:beat|members|renew|listOwnedRunIds|listLiveRunIds|listDocuments|readIncarnation)$/;
const idleTurns = 20;

async function countCalls(wait: (ctx: NodeRunContext) => unknown, sendsSignal = false): Promise<string[]> {
  await using fixture = await PostgresFixture.open();
  const [ports, saver] = [virtualPorts(), await fixture.saver()];
  const inFlight = new Set<unknown>();
  let calls: string[] = [];
  const store = new Proxy(saver, {
    get(target, name: string) {
      const value = Reflect.get(target, name, target);
      if (typeof value !== "function") return value;
      return (...args: unknown[]) => {
        const result = value.apply(target, args);
        if (!periodic.test(name)) calls.push(name);
        inFlight.add(result);
        void Promise.allSettled([result]).then(() => inFlight.delete(result));
        return result;
      };
    },
  });
  const advance = async (ms: number) => {
    for (let passedMs = 0; passedMs < ms; passedMs += 50) {
      for (let turns = 0; turns < idleTurns; turns = inFlight.size > 0 ? 0 : turns + 1) {
        await Promise.allSettled(inFlight);
        await setImmediate();
      }
      await ports.advance(50);
    }
  };
  const job = workflow("job", async (_: number, ctx) => {
    await ctx.task("first", () => 1);
    await wait(ctx);
    await ctx.task("second", () => 2);
  });
  const app = await inApp({ job }, store, ports);
  // The first run fills the caches.
  for (const runId of ["first", "second"]) {
    calls = [];
    await app.graphs.job.submit(0, { runId });
    await advance(1_500);
    if (sendsSignal) await app.runs.signal({ threadId: runId, name: "go" });
    await advance(2_000);
  }
  const counted = [...calls];
  expect(await app.runs.get("second")).toMatchObject({ status: "succeeded" });
  await app.close({ drainMs: 0 });
  return counted;
}

test.each<[string, (ctx: NodeRunContext) => unknown, number]>([
  ["no wait", () => {}, 6],
  ["a short sleep", (ctx) => ctx.sleep(1), 7],
  ["a sleep", (ctx) => ctx.sleep(1_200), 17],
  ["a signal", (ctx) => ctx.waitForSignal("go"), 30],
])("two tasks with %s", async (name, wait, maxCalls) => {
  const calls = await countCalls(wait, name === "a signal");
  expect(calls.length, calls.join()).toBeLessThanOrEqual(maxCalls);
});
