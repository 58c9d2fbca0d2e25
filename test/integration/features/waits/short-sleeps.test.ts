/** A workflow spends sleeps of less than a second in memory. */
import { describe, expect, test } from "vitest";
import { createApp } from "../../../../adapters/app/mod.ts";
import { Annotation, MemorySaver, type NodeRunContext, START, StateGraph, workflow } from "../../../../src/mod.ts";
import { isJustWoken } from "../../../../src/run/lifecycle/pause-transitions.ts";
import { checkCrashes, virtualPorts } from "../../../../src/testing/mod.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { createDeployment } from "../job-apps.ts";

type Body = (ctx: NodeRunContext) => unknown;

const define = (body: Body, options: object = {}) =>
  workflow({ name: "job", ...options }, async (_: number, ctx): Promise<void> => void (await body(ctx)));
const loop =
  (rounds: number, sleepMs: number): Body =>
  async (ctx) => {
    for (let round = 0; round < rounds; round++) {
      await ctx.task("poll", () => round);
      await ctx.sleep(sleepMs);
    }
  };

async function countPauses(job: ReturnType<typeof define>, options: object = {}): Promise<number> {
  const { ports, start, openStore } = createDeployment();
  const { graphs } = await start({ job });
  await ports.settle(graphs.job.invoke(0, { threadId: "t", ...options }));
  const [run] = await openStore().listRuns({ threadId: "t", limit: 1 });
  return run!.state.attempt - 1;
}

describe("the number of pauses", () => {
  const graph = new StateGraph({ n: Annotation<number>() })
    .addNode("nap", (_, ctx) => ctx.sleep(10))
    .addEdge(START, "nap")
    .compile();

  test.each<[string, Body, number]>([
    ["below a second", loop(3, 999), 0],
    ["at a second", loop(3, 1_000), 3],
    ["until a near date", (ctx) => ctx.sleep(new Date(ctx.ports.clock.wallMs() + 500)), 0],
    ["for ten seconds in all", loop(20, 500), 0],
    ["after each ten seconds", loop(42, 500), 2],
    ["beside a signal wait", (ctx) => Promise.race([ctx.waitForSignal("go"), ctx.sleep(10)]), 1],
    ["beside another sleep", (ctx) => Promise.race([ctx.sleep(60_000), ctx.sleep(10)]), 1],
    ["in a task", (ctx) => ctx.task("nap", () => ctx.sleep(10)), 1],
    ["in a graph", (ctx) => ctx.invoke(graph, {}), 1],
  ])("%s", async (_, body, expected) => {
    expect(await countPauses(define(body))).toBe(expected);
  });

  test("under a timeout, which covers only the work between pauses", async () => {
    expect(await countPauses(define(loop(3, 500)), { timeout: 800 })).toBe(3);
    expect(await countPauses(define(loop(3, 500), { timeout: 800 }))).toBe(3);
  });

  test("across rounds", async () => {
    const job = workflow("job", async (round: number, ctx): Promise<void> => {
      await ctx.sleep(900);
      if (round < 11) return await ctx.continueAsNew(round + 1);
    });
    expect(await countPauses(job)).toBe(1);
  });
});

describe("during a sleep in memory", () => {
  async function startSleeping() {
    const deployment = createDeployment();
    const { ports } = deployment;
    const times: number[] = [];
    const body: Body = async (ctx) => {
      await ctx.task("before", () => times.push(ports.clock.wallMs()));
      await ctx.sleep(900);
      await ctx.task("after", () => times.push(ports.clock.wallMs()));
    };
    const start = () => deployment.start({ job: define(body) });
    const app = await start();
    const run = await ports.settle(app.graphs.job.submit(0));
    await ports.advance(300);
    expect(await run.get()).toMatchObject({ status: "running" });
    return { ...deployment, body, times, start, app, run };
  }

  test("another process waits only for the rest", async () => {
    const { ports, times, start, app, run } = await startSleeping();
    await ports.settle(app.close({ drainMs: 0 }));
    await ports.settle((await start()).graphs.job.run(run.id).result());
    expect(times).toEqual([times[0], times[0]! + 900]);
  });

  test("a cancellation does not wait, and a retry keeps the due time", async () => {
    const { ports, times, run } = await startSleeping();
    await ports.settle(run.cancel());
    await expect(ports.settle(run.result())).rejects.toEqual(errorWith("Cancelled"));
    expect(ports.clock.wallMs()).toBeLessThan(times[0]! + 900);
    await ports.settle(run.retry());
    await ports.settle(run.result());
    expect(times).toEqual([times[0], times[0]! + 900]);
  });
});

test("no sleep is cut short, whichever write a crash hits", async () => {
  const graph = workflow("job", async (_: number, ctx) => {
    const now = () => ctx.task("now", () => ctx.ports.clock.wallMs());
    const startMs = await now();
    for (const ms of [400, 900]) await ctx.sleep(ms);
    return (await now()) - startMs >= 1_300;
  });
  expect(await checkCrashes({ graph, input: 0, ports: virtualPorts })).toMatchObject({ values: true });
});

test("a crash check in real time skips short sleeps like any others", async () => {
  const graph = define((ctx) => {
    starts++;
    return ctx.sleep(999);
  });
  let starts = 0;
  const { cuts } = await checkCrashes({ graph, input: 0 });
  // A pause starts the function once more.
  expect(starts).toBeGreaterThanOrEqual(2 * cuts);
});

test("the deploy check passes such sleeps, and notices one that has moved", async () => {
  const { ports, start, openStore } = createDeployment();
  const release = (...sleepsMs: number[]) => ({
    job: define(async (ctx) => {
      for (const ms of sleepsMs) await ctx.sleep(ms).then(() => ctx.task(`after ${ms}`, () => {}));
      await ctx.waitForSignal("go");
    }),
  });
  await ports.settle((await start(release(100, 200, 300))).graphs.job.submit(0));
  await ports.advance(3_000);
  const check = async (graphs: object) => {
    const app = createApp({ name: crypto.randomUUID(), graphs, store: openStore(), ports });
    return (await ports.settle(app.checkDeploy())).groups.map(({ cause }) => cause);
  };
  expect(await check(release(100, 200, 300))).toEqual(["same wait"]);
  expect(await check(release(200, 300))).toContain("moved sleep");
});

// An app does not drain on a virtual clock.
test("a drain makes the next sleep pause", async () => {
  const [store, looping] = [new MemorySaver(), Promise.withResolvers<void>()];
  let [isDraining, roundsInDrain] = [false, 0];
  const job = define(async (ctx) => {
    for (;;) {
      await ctx.sleep(5);
      looping.resolve();
      if (isDraining) roundsInDrain++;
    }
  });
  const app = createApp({ name: crypto.randomUUID(), graphs: { job }, store, logger: { log() {} } });
  await app.start();
  const { id } = await app.graphs.job.submit(0);
  await looping.promise;
  isDraining = true;
  await app.close({ drainMs: 1_800_000 });
  // The sleep is so short that the run may have woken for another process already.
  const { state } = (await store.getRun(id))!;
  expect(state.status === "interrupted" || isJustWoken(state), JSON.stringify(state)).toBe(true);
  expect(roundsInDrain).toBeLessThan(100);
});
