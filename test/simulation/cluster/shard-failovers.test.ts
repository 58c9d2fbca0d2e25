/** A Redis Cluster failover takes back only some of a parent, its children and the documents that connect them. */
import { describe, expect, test } from "vitest";
import { entrypoint, MemorySaver } from "../../../src/mod.ts";
import { threadState } from "../../../src/server/runs-service/response-views.ts";
import { readLatestRun } from "../../../src/storage/waits/chain/read-chain.ts";
import { generator, isLong } from "../../support/seed.ts";
import { ChaoticCluster } from "./chaotic-cluster.ts";
import { Simulator } from "./simulated-cluster.ts";
import { documentsTag, snapshotShard } from "./store-failovers.ts";

const echo = entrypoint("echo", async (text: string, ctx) => {
  const result = text === "signal" ? await ctx.waitForSignal("text") : text;
  await ctx.sleep(2_000);
  return result;
});

/** Each parent returns whether it got what it gave. */
const parents = [
  entrypoint({ name: "handles", replay: "strict" }, async (_: unknown, ctx) => {
    await ctx.sleep(2_000);
    const first = await ctx.task("start", () => ctx.startChild(echo, "first"));
    await ctx.sleep(2_000);
    await ctx.startChild(echo, "second");
    return (await ctx.waitForChild(first)) === "first";
  }),
  entrypoint("inputs", async (_: unknown, ctx) => {
    await ctx.sleep(2_000);
    const text = await ctx.task("draw", () => ctx.ports.ids.next());
    return (await ctx.runChild(echo, text)) === text;
  }),
  entrypoint("signals", async (_: unknown, ctx) => {
    const handle = await ctx.startChild(echo, "signal");
    await ctx.sleep(2_000);
    await ctx.signalChild(handle, "text", "sent");
    return (await ctx.waitForChild(handle)) === "sent";
  }),
];

/** Returns the parent's result, whether its error names the cause, or the status in which it hangs. */
async function runWithFailover(graph: string, shard: string, lagsAfterMs: number): Promise<unknown> {
  const sim = new Simulator(generator(1));
  const cluster = new ChaoticCluster(sim, { graphs: [echo, ...parents].map(({ plan }) => plan) });
  const { store, checker } = cluster.world;
  const saver = new MemorySaver({ store });
  checker.onStoreCall = () => {};
  cluster.startAll();
  void cluster.call((api) => api.submit({ graph, runId: "parent", maxAttempts: 100 }));
  await sim.run(() => store.runs.has("parent"), 10_000);
  await sim.run(() => false, lagsAfterMs);
  const partOf = (tag: string) => (tag === documentsTag ? "documents" : tag === "parent" ? tag : "children");
  const promote = snapshotShard(store, (tag) => shard.includes(partOf(tag)));
  await sim.run(() => false, 2_000);
  promote();
  for (;;) {
    await sim.run(() => false, 5_000);
    const { status, outcome } = (await readLatestRun(saver, (await saver.getRun("parent"))!)).state;
    if (status === "succeeded") return threadState((await saver.get("parent", ""))!, false).values;
    if (outcome?.error)
      return /failover|Nondeterministic replay/.test(outcome.error.message) ? "explained" : outcome.error;
    if (sim.nowMs > 150_000) return status;
  }
}

const shards = [
  "parent",
  "children",
  "documents",
  "parent and children",
  "parent and documents",
  "children and documents",
];

describe.each(parents.map(({ plan }) => plan.name))("a parent that passes %s", (graph) => {
  test.each(shards)("gets the right result or an error if the shard of the %s goes back", async (shard) => {
    for (const lagsAfterMs of isLong ? [0, 500, 1_500, 2_500, 3_500, 4_500] : [1_500])
      expect(await runWithFailover(graph, shard, lagsAfterMs), `after ${lagsAfterMs} ms`).toBeOneOf([
        true,
        "explained",
      ]);
  });
});
