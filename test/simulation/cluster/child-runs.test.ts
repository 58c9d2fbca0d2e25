/** Trees of child runs on a simulated cluster whose processes crash and freeze and whose store fails. */
import { expect, test } from "vitest";
import { Annotation, entrypoint, Send, START, StateGraph } from "../../../src/mod.ts";
import { sleep } from "../../../src/ports.ts";
import { threadState } from "../../../src/server/runs-service/response-views.ts";
import { generator, pickSeeds } from "../../support/seed.ts";
import { ChaoticCluster } from "./chaotic-cluster.ts";
import { Simulator } from "./simulated-cluster.ts";

const leaf = entrypoint("leaf", async (n: number, ctx) => {
  if (n % 10 === 1) await ctx.sleep(1_000);
  if (n % 10 === 2) throw new Error("unlucky");
  return n;
});
const listener = entrypoint("listener", async (_: unknown, ctx) => [
  await ctx.waitForSignal("go"),
  await ctx.waitForSignal("go"),
]);
const branch = entrypoint("branch", async (base: number, ctx) => {
  const handle = await ctx.startChild(listener, 0);
  await ctx.signalChild(handle, "go", "first");
  const leaves = await Promise.all(
    [1, 2, 3].map((n) => ctx.runChild(leaf, base + n, { concurrency: 2 }).catch(() => "failed")),
  );
  await ctx.signalChild(handle, "go", "second");
  return [...leaves, ...(await ctx.waitForChild(handle))].join();
});
const tree = new StateGraph({ results: Annotation<string[]>({ reducer: (a, b) => [...a, ...b], default: () => [] }) })
  .addNode<number>("each", async (base, ctx) => ({ results: [await ctx.runChild(branch, base)] }))
  .addConditionalEdges(START, () => [10, 20].map((base) => new Send("each", base)), ["each"])
  .compile({ name: "tree" });
const endless = entrypoint("endless", (depth: number, ctx) =>
  Promise.all([0, 1].map(() => ctx.runChild(depth > 0 ? "endless" : "listener", depth - 1))),
);
const racer = entrypoint("racer", async (_: unknown, ctx) => {
  const winner = await Promise.race([ctx.runChild(leaf, 3), ctx.runChild(listener, 0)]);
  await sleep(ctx.ports.timers, 2_000, ctx.signal);
  return winner;
});

const seeds = pickSeeds(5, 150);

function start(seed: number) {
  const sim = new Simulator(generator(seed));
  const cluster = new ChaoticCluster(sim, {
    graphs: [tree, branch, leaf, listener, endless, racer].map(({ plan }) => plan),
    slots: 1,
  });
  cluster.checkAtRandomMoments(seed);
  const runs = () => [...cluster.world.store.runs.values()];
  return { sim, cluster, runs, saver: cluster.world.open(), chaos: cluster.runChaos() };
}

test.each(seeds)("every child is admitted once, and its result is delivered once (seed %i)", async (seed) => {
  const { sim, cluster, runs, saver } = start(seed);
  void cluster.call((api) => api.submit({ graph: "tree", runId: "root", maxAttempts: 100 }));
  await sim.run(
    () => runs().some(({ spec, state }) => spec.threadId === "root" && state.status === "succeeded"),
    300_000,
  );

  expect(sim.problems).toEqual([]);
  expect(threadState((await saver.get("root", ""))!, false).values).toEqual({
    results: ["11,failed,13,first,second", "21,failed,23,first,second"],
  });
  expect(runs().filter(({ spec }) => spec.parent && spec.kind === "input")).toHaveLength(10);
});

test.each(seeds)("a plain timer after a race ends although the loser never does (seed %i)", async (seed) => {
  const { sim, cluster, runs } = start(seed);
  const hasSucceeded = () => runs().some(({ spec, state }) => spec.threadId === "root" && state.status === "succeeded");
  void cluster.call((api) => api.submit({ graph: "racer", runId: "root", maxAttempts: 100 }));
  await sim.run(hasSucceeded, 1_200_000);

  expect({ hasSucceeded: hasSucceeded(), problems: sim.problems }).toEqual({ hasSucceeded: true, problems: [] });
});

test.each(seeds)("a cancellation reaches every descendant, and leaves no timer (seed %i)", async (seed) => {
  const { sim, cluster, runs, saver, chaos } = start(seed);
  let isQuiet = false;
  void (async () => {
    await cluster.call((api) => api.submit({ graph: "endless", runId: "root", input: 1 as never, maxAttempts: 100 }));
    await sim.sleep(sim.between(0, sim.pick([500, 5_000])));
    await cluster.call((api) => api.cancel("root"));
    await chaos;
    do await sim.sleep(5_000);
    while ((await saver.listDocuments({ prefix: "timer/", limit: 1 })).length > 0);
    isQuiet = true;
  })();
  await sim.run(() => isQuiet, 400_000);

  expect({ isQuiet, problems: sim.problems }).toEqual({ isQuiet: true, problems: [] });
  for (const { spec } of runs().filter((run) => run.spec.kind === "input"))
    expect((await saver.getRun(spec.runId))!.state.status, spec.runId).toBe("cancelled");
});
