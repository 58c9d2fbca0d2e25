/** The deploy check of unchanged code, while workflows execute, wait, fail and are retried on a cluster whose processes crash. */
import { expect, test } from "vitest";
import { type NodeRunContext, raceWaits, workflow } from "../../../src/mod.ts";
import { sleep } from "../../../src/ports.ts";
import { isTerminal } from "../../../src/run/run-record.ts";
import { generator, pickSeeds } from "../../support/seed.ts";
import { ChaoticCluster } from "./chaotic-cluster.ts";
import { Simulator } from "./simulated-cluster.ts";

const items = ["a", "b", "c"];
const work = (ctx: NodeRunContext, name: string, ms: number, id?: string) =>
  ctx.task({ name, ...(id && { id }) }, () => sleep(ctx.ports.timers, ms));

const child = workflow("child", (_: unknown, ctx) => work(ctx, "work", 700));
const inner = workflow("inner", async (_: unknown, ctx) => {
  await work(ctx, "before", 400);
  await ctx.sleep(1_500);
  await work(ctx, "after", 400);
});
const workflows = [
  workflow("polls", async (_: unknown, ctx) => {
    for (const ms of [200, 1_500, 1_200, 300]) {
      await work(ctx, "poll", 300);
      await ctx.sleep(ms);
    }
  }),
  workflow("branches", async (_: unknown, ctx) => {
    const branch = async (id: string, index: number) => {
      await work(ctx, "fetch", 900 * index, id);
      await ctx.sleep(1_100, { id });
      await work(ctx, "store", 500, id);
    };
    await Promise.all(items.map(branch));
    await raceWaits(ctx, { stop: { signal: "stop" }, late: { sleep: 1_200 } });
  }),
  workflow("plain-timer", async (_: unknown, ctx) => {
    await Promise.all([work(ctx, "slow", 5_000), sleep(ctx.ports.timers, 200).then(() => work(ctx, "quick", 100))]);
  }),
  workflow("nested", async (_: unknown, ctx) => {
    await ctx.invoke(inner, null);
    await Promise.all([ctx.runChild(child, null), ctx.task("outer", () => work(ctx, "work", 800))]);
  }),
  workflow("flaky", async (_: unknown, ctx) => {
    const retry = { maxAttempts: 3, initialInterval: 1_200, jitter: false };
    await ctx.task({ name: "call", retry }, () => (ctx.retryAttempt < 3 ? Promise.reject(new Error("busy")) : 1));
    await work(ctx, "after", 600);
  }),
];

const seeds = pickSeeds(4, 200);

test.each(seeds)("the check passes at every moment (seed %i)", async (seed) => {
  const sim = new Simulator(generator(seed));
  const cluster = new ChaoticCluster(sim, { graphs: [...workflows, child].map(({ plan }) => plan) });
  void cluster.runChaos();
  cluster.checkAtRandomMoments(seed, 300);
  const names = workflows.map(({ plan }) => plan.name);
  for (const graph of names) void cluster.call((api) => api.submit({ graph, runId: graph, maxAttempts: 100 }));
  const listEnded = () =>
    [...cluster.world.store.runs.values()].filter(
      ({ spec, state }) => !spec.parent && state.status !== "interrupted" && isTerminal(state.status),
    );
  await sim.run(() => listEnded().length === names.length, 300_000);

  expect(sim.problems).toEqual([]);
  expect(listEnded().map(({ state }) => state.outcome?.error ?? state.status)).toEqual(names.map(() => "succeeded"));
});
