/** Timers and signal inboxes on every store. */
import { expect, test, vi } from "vitest";
import { Annotation, MemorySaver, type Saver, START, StateGraph } from "../../../src/mod.ts";
import { encrypted, KeyRing, RegionalSaver } from "../../../src/storage/savers.ts";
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

async function expectToFinish(checkpointer: Saver, threadId: string): Promise<void> {
  const graph = builder.compile({ checkpointer });
  try {
    await graph.signal(threadId, "go", 1);
    await graph.invoke({}, { threadId, onWait: "return" });
    await vi.waitFor(
      async () => {
        expect((await graph.getState({ threadId }))?.values).toEqual({ log: [1, "expired"] });
        expect(await checkpointer.listDocuments({ prefix: "timer/", limit: 1 })).toEqual([]);
      },
      { timeout: 25_000, interval: 200 },
    );
  } finally {
  }
}

test.each([sqlite, postgres, redis, s3])("$name wakes a thread and deletes its timers", async (harness) => {
  const context = await harness.create();
  try {
    await expectToFinish(await context.open(), "t");
  } finally {
    await context.dispose();
  }
});

test("encrypted zones keep their own signals and timers", async () => {
  const zones = { eu: new MemorySaver({ zone: "eu" }), us: new MemorySaver({ zone: "us" }) };
  const keys = new KeyRing([{ id: "one", key: new Uint8Array(32).fill(1) }]);
  const saver = new RegionalSaver({ eu: encrypted(zones.eu, { keys }), us: encrypted(zones.us, { keys }) });
  await builder.compile({ checkpointer: saver }).signal("us::t", "unread", "confidential");
  await expectToFinish(saver, "us::t");
  expect(new TextDecoder().decode((await zones.us.getDocument("signal/us::t"))!.value)).not.toContain("confidential");
  expect(await zones.eu.listDocuments({ prefix: "signal/", limit: 1 })).toEqual([]);
});
