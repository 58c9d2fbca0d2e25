/** Replay holds for an EU tenant's encrypted run that fails on one replica's worker and is retried on another's. */
import { expect, test } from "vitest";
import { entrypoint, MemorySaver, type NodeRunContext, type Saver } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { scopeRunsToTenant } from "../../../../src/run/auth/tenant-isolation.ts";
import { RunsService } from "../../../../src/server/runs-service/runs-service.ts";
import { MemoryStore } from "../../../../src/storage/checkpoint/memory/shared-memory-store-state.ts";
import { encrypted, erase, KeyRing } from "../../../../src/storage/savers.ts";
import { InProcessCluster } from "../in-process-cluster.ts";

const region = "eu-west-1";
const threadId = "acme/order";

interface Shop {
  charge(): void;
  send(text: string): string;
}

async function checkOut(ctx: NodeRunContext, shop: Shop) {
  await ctx.task("pay", shop.charge);
  return await ctx.task("mail", shop.send, "Thanks, Ada");
}

test("a retry keeps the finished call, and erasure leaves no record of it", async () => {
  const store = new MemoryStore();
  const open = () =>
    encrypted(new MemorySaver({ store, region }), { keys: KeyRing.parse(`k:${btoa("k".repeat(32))}`) });

  /** Each replica has its own graph, coordinator and worker, and shares only the store. */
  async function runOnNewReplica(isRetry: boolean) {
    const sent: string[] = [];
    const shop: Shop = {
      charge() {
        if (!isRetry) throw new Error("Offline");
      },
      send(text) {
        sent.push(text);
        return text;
      },
    };
    const graph = entrypoint("order", async (_: unknown, ctx) => {
      await ctx.task("confirm", () => shop.send("Hello, Ada"));
      return await checkOut(ctx, shop);
    });
    await using cluster = await InProcessCluster.start([graph.plan], { workers: 1, saver: open, worker: { region } });
    using stack = new DisposableStack();
    const service = stack.adopt(new RunsService(cluster.coordinator), (each) => each.close());
    const runs = scopeRunsToTenant(service.api, "acme", systemPorts.ids);
    const { runId } = await (isRetry
      ? runs.retry("r")
      : runs.submit({ graph: "order", threadId: "order", runId: "r", context: { residency: { regions: ["eu"] } } }));
    return { ...(await runs.wait(runId)), sent };
  }

  expect(await runOnNewReplica(false)).toMatchObject({ run: { status: "failed" }, sent: ["Hello, Ada"] });
  const readWrites = async (saver: Saver) =>
    (await saver.get(threadId, ""))!.writes.map(({ data }) => new TextDecoder().decode(data)).join();
  expect(await readWrites(open())).toContain("Hello, Ada");
  expect(await readWrites(new MemorySaver({ store, region }))).not.toMatch(/Hello, Ada|"confirm"/);

  const retried = await runOnNewReplica(true);
  expect(retried).toMatchObject({ run: { status: "succeeded" }, output: "Thanks, Ada", sent: ["Thanks, Ada"] });
  expect((await open().getRun(`acme/${retried.run.runId}`))?.spec.residency?.regions).toContain(region);

  expect(await erase(open(), { tenant: "acme" })).toMatchObject({ threads: 1, runs: 1 });
  // Only the tombstone that fences out old workers remains, and documents that belong to the cluster.
  expect([...store.threads.values()]).toMatchObject([{ deleted: true, rows: new Map(), writes: undefined }]);
  expect(store.runs.size).toBe(0);
  expect([...store.documents.keys()].filter((key) => !/^(cache|graph|queue)\//.test(key))).toEqual([]);
});
