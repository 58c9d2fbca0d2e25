import { expect, test } from "vitest";
import { PostgresSaver } from "../../../adapters/postgres/mod.ts";
import { RedisSaver } from "../../../adapters/redis/mod.ts";
import { MemorySaver } from "../../../src/mod.ts";
import { systemPorts } from "../../../src/ports.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { compressed } from "../../../src/storage/savers.ts";
import { admitAndClaim, commitStep, taskWrites } from "../../../src/testing/conformance/fixtures.ts";
import { createDatabase } from "../../support/postgres.ts";
import { sharedRedis } from "../../support/redis.ts";

const savers: Record<string, () => Promise<Saver>> = {
  postgres: async () => new PostgresSaver({ url: await createDatabase() }),
  redis: async () => new RedisSaver({ url: await sharedRedis(), prefix: systemPorts.ids.next() }),
  "a wrapped saver": async () => compressed(new MemorySaver()),
};

test.each(Object.keys(savers))("P32: %s rejects pending writes that follow a commit it does not have", async (name) => {
  const saver = await savers[name]!();
  await saver.setup();
  const held = await admitAndClaim(saver);
  for (let step = 0; step < 3; step++) await commitStep(saver, held);
  const request = (taskId: string, afterSeq: number) => ({
    fence: held.fence,
    writes: [taskWrites(held, taskId)],
    afterSeq,
  });

  const results = await saver.putWrites([request("kept", held.head.seq), request("orphan", held.head.seq + 1)]);

  expect(results).toMatchObject([{ ok: true }, { ok: false, error: { code: "FencedOut" } }]);
  expect((await saver.get(held.threadId, ""))?.writes.map(({ taskId }) => taskId)).toEqual(["kept"]);
  await saver.close();
});

test.each(Object.keys(savers))("P32: %s rejects pending writes that follow a write it does not have", async (name) => {
  const saver = await savers[name]!();
  await saver.setup();
  const held = await admitAndClaim(saver);
  await commitStep(saver, held);
  const put = async (taskId: string, ...earlier: string[]) => {
    const afterWrites = earlier.map((id) => taskWrites(held, id));
    return (await saver.putWrites([{ fence: held.fence, writes: [taskWrites(held, taskId)], afterWrites }]))[0];
  };

  expect([await put("a"), await put("b", "a")]).toEqual([{ ok: true }, { ok: true }]);
  expect(await put("c", "a", "lost", "b")).toMatchObject({ ok: false, error: { code: "FencedOut" } });
  expect(await saver.putWrites([{ fence: held.fence, writes: [] }])).toEqual([{ ok: true }]);

  expect((await saver.get(held.threadId, ""))?.writes.map(({ taskId }) => taskId)).toEqual(["a", "b"]);

  // The repair may share a batch with a sibling task's write, which still names the lost one.
  const [, , repair] = await Promise.all([put("a"), put("d", "lost"), put("lost")]);
  expect(repair).toEqual({ ok: true });
  await saver.close();
});
