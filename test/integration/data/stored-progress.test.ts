/** `ctx.progress` adds a pending write to requests that each store sends in its own way. */
import { join } from "node:path";
import { expect, it, onTestFinished } from "vitest";
import { PostgresSaver } from "../../../adapters/postgres/mod.ts";
import { RedisSaver } from "../../../adapters/redis/mod.ts";
import { SqliteSaver } from "../../../adapters/sqlite/mod.ts";
import { Command, MemorySaver, type Saver, workflow } from "../../../src/mod.ts";
import { encrypted, KeyRing } from "../../../src/storage/savers.ts";
import { collect } from "../../support/collect.ts";
import { inApp } from "../../support/in-app.ts";
import { createDatabase } from "../../support/postgres.ts";
import { createProject } from "../../support/project.ts";
import { sharedRedis } from "../../support/redis.ts";

const stores: Record<string, () => Promise<Saver>> = {
  postgres: async () => PostgresSaver.fromUrl(await createDatabase()),
  redis: async () => new RedisSaver({ url: await sharedRedis(), prefix: crypto.randomUUID() }),
  sqlite: async () => new SqliteSaver({ path: join(createProject(), "store.db") }),
  encrypted: async () => encrypted(new MemorySaver(), { keys: KeyRing.parse(`k:${btoa("k".repeat(32))}`) }),
};

it.each(Object.entries(stores))("%s keeps the last of many concurrent reports", async (_name, open) => {
  const checkpointer = await open();
  onTestFinished(() => checkpointer.close());
  await checkpointer.setup();
  const definition = workflow("job", async (count: number, ctx) => {
    let done = 0;
    const run = async (id: string) => {
      await ctx.task({ name: "part", id }, () => id);
      ctx.progress(++done);
    };
    await Promise.all(Array.from({ length: count }, (_, index) => run(String(index))));
    return ctx.interrupt<boolean>("go on?");
  });
  const { job } = (await inApp({ job: definition }, checkpointer)).graphs;
  await job.invoke(50, { threadId: "t", runId: "r" });
  expect(await job.run("r").get()).toMatchObject({ status: "interrupted", progress: 50 });
  expect(await collect(job.stream(new Command({ resume: true }), { threadId: "t", streamMode: "custom" }))).toEqual([]);
  expect(await job.run("r").get()).toEqual({ status: "succeeded", progress: 50, interrupts: [], output: true });
  expect((await job.getState({ threadId: "t" }))?.tasks).toEqual([]);
});
