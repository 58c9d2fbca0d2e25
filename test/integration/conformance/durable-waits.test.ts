/** Sleeps, signals and timeouts on every store. */
import { expect, onTestFinished, test, vi } from "vitest";
import { ClusterConfig } from "../../../adapters/cluster/mod.ts";
import { formatAddress } from "../../../adapters/host/network/address.ts";
import { serveWorker } from "../../../adapters/node/mod.ts";
import { Annotation, MemorySaver, type Saver, START, StateGraph } from "../../../src/mod.ts";
import { encrypted, KeyRing, RegionalSaver } from "../../../src/storage/savers.ts";
import { inApp } from "../../support/in-app.ts";
import { harness as postgres } from "./postgres.ts";
import { harness as redis } from "./redis.ts";
import { harness as s3 } from "./s3.ts";
import { harness as sqlite } from "./sqlite.ts";

const builder = new StateGraph({ log: Annotation<unknown[]>() })
  .addNode("wait", async (_, ctx) => {
    await ctx.sleep(10);
    return { log: [await ctx.waitForSignal("go"), ctx.interrupt("ok?", { timeoutMs: 10, onTimeout: "expired" })] };
  })
  .addEdge(START, "wait");

async function expectToFinish(checkpointer: Saver, threadId: string, cluster?: ClusterConfig): Promise<void> {
  const app = await inApp({ graph: builder.compile({ name: "wait" }) }, checkpointer, undefined, {
    ...(cluster && { cluster }),
  });
  const { graph } = app.graphs;
  await graph.signal(threadId, "go", 1);
  await graph.invoke({}, { threadId, onWait: "return" });
  await vi.waitFor(
    async () => {
      expect((await graph.getState({ threadId }))?.values).toEqual({ log: [1, "expired"] });
      expect(await checkpointer.listRuns({ statuses: ["interrupted"], limit: 1 })).toEqual([]);
    },
    { timeout: 25_000, interval: 200 },
  );
  await app.close();
}

test.each([sqlite, postgres, redis, s3])("$name wakes a thread and leaves no pause", async (harness) => {
  const context = await harness.create();
  try {
    await expectToFinish(await context.open(), "t");
  } finally {
    await context.dispose();
  }
});

test("encrypted zones keep their own signals and pauses", async () => {
  const zones = { eu: new MemorySaver({ zone: "eu" }), us: new MemorySaver({ zone: "us" }) };
  const keys = new KeyRing([{ id: "one", key: new Uint8Array(32).fill(1) }]);
  const us = encrypted(zones.us, { keys });
  const saver = new RegionalSaver({ eu: encrypted(zones.eu, { keys }), us });
  const graphs = [builder.compile({ name: "wait" })];
  const worker = await serveWorker({ listen: "127.0.0.1:0", graphs, store: us });
  onTestFinished(() => worker.close({ drainMs: 0 }));
  const cluster = new ClusterConfig({ topology: "coordinator-worker", workers: [formatAddress(worker.address)] });
  onTestFinished(() => cluster.close());
  await builder.compile({ checkpointer: saver }).signal("us::t", "unread", "confidential");
  await expectToFinish(saver, "us::t", cluster);
  const { messages } = await zones.us.waits.readMail("us::t");
  expect(messages.map(({ data }) => new TextDecoder().decode(data).includes("confidential"))).toEqual([false]);
  expect(await zones.eu.waits.listThreadsWithMail({ limit: 1 })).toEqual([]);
});
