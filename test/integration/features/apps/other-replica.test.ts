/** A caller learns of a run's end at another replica from a notification, without its next poll. */
import { randomUUID } from "node:crypto";
import { describe, expect, onTestFinished, test } from "vitest";

import { PostgresSaver } from "../../../../adapters/postgres/mod.ts";
import { RedisSaver } from "../../../../adapters/redis/mod.ts";
import { type Saver, workflow } from "../../../../src/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import { createDatabase } from "../../../support/postgres.ts";
import { sharedRedis } from "../../../support/redis.ts";
import { createReplica } from "../../../support/replica.ts";
import { until } from "../../../support/wait.ts";

const stores = {
  async Postgres() {
    const url = await createDatabase();
    return () => new PostgresSaver({ url });
  },
  async Redis() {
    const [url, prefix] = [await sharedRedis(), randomUUID()];
    return () => new RedisSaver({ url, prefix });
  },
};

async function startReplica(store: Saver) {
  const state = { isPolling: true, skippedPolls: 0 };
  const after: typeof systemPorts.timers.after = (delayMs, run, options) => {
    const fire = () => (state.isPolling || delayMs < 100 ? run() : state.skippedPolls++);
    return systemPorts.timers.after(delayMs, fire, options);
  };
  const order = workflow("order", async (_: 0, ctx) => {
    const paid = await ctx.waitForSignal("paid");
    return await ctx.task("ship", () => `shipped for ${paid}`);
  });
  const app = createReplica({ graphs: { order }, store, ports: { ...systemPorts, timers: { after } } });
  await app.start();
  onTestFinished(async () => {
    state.isPolling = true;
    await app.close();
    await store.close();
  });
  return { app, order: app.graphs.order, state };
}

describe.each(Object.entries(stores))("on %s", (_name, prepare) => {
  async function pauseRun<T>(follow: (replica: Awaited<ReturnType<typeof startReplica>>) => Promise<T>) {
    const open = await prepare();
    const [store, otherStore] = [open(), open()];
    const [a, b] = [await startReplica(store), await startReplica(otherStore)];
    let isSubscribed = false;
    store.releases!.listen(() => (isSubscribed = true));
    await until(() => otherStore.releases!.publish!("probe") ?? isSubscribed, { what: "the subscription" });
    const result = follow(a);
    const isPaused = async () => (await b.app.runs.get("r").catch(() => undefined))?.status === "interrupted";
    await until(isPaused, { what: "the pause" });
    a.state.isPolling = false;
    await until(() => a.state.skippedPolls > 2, { what: "the skipped polls" });
    return { result, run: b.order.run("r") };
  }

  test("invoke returns after a signal", async () => {
    const { result, run } = await pauseRun(({ order }) => order.invoke(0, { threadId: "r", runId: "r" }));
    await run.signal("paid", 7);
    expect(await result).toBe("shipped for 7");
  });

  test("the runs API reports the end", async () => {
    const { result, run } = await pauseRun(({ app, order }) =>
      order.submit(0, { runId: "r" }).then(() => app.runs.wait("r")),
    );
    await run.signal("paid", 7);
    expect((await result).run.status).toBe("succeeded");
  });

  test("a handle reports a cancellation", async () => {
    const { result, run } = await pauseRun(async ({ order }) =>
      (await order.submit(0, { runId: "r" })).result().catch((error) => error.code),
    );
    await run.cancel();
    expect(await result).toBe("Cancelled");
  });
});
