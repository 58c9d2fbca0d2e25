// Stores written by older versions must stay readable and writable.
import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { expect, test } from "vitest";
import { RedisSaver } from "../../../../adapters/redis/mod.ts";
import { MemorySaver } from "../../../../src/storage/checkpoint/memory/memory-saver.ts";
import { equal } from "../../../../src/testing/assert.ts";
import {
  admitAndClaim,
  endState,
  nextCommit,
  requireRun,
  toHeldClaim,
} from "../../../../src/testing/conformance/fixtures.ts";
import { dumpStore, seedEngineSteps } from "../../../fixtures/sqlite/sample-data.ts";
import { migrate } from "../../../support/migrate.ts";
import { RedisFixture } from "./fixture.ts";

const fixtures = join(import.meta.dirname, "../../../fixtures/redis");

async function restoreAndMigrate(fixture: RedisFixture) {
  const commands = JSON.parse(await readFile(join(fixtures, "format-3.json"), "utf8")) as string[][];
  for (const [name, key, ...rest] of commands)
    await fixture.command(name!, key!.replace("stored", fixture.prefix), ...rest);
  await using migrating = new RedisSaver({ url: fixture.url, prefix: fixture.prefix });
  await migrate(migrating);
  return await fixture.saver();
}

test("reads and writes a migrated store", async () => {
  await using fixture = await RedisFixture.open();
  const saver = await restoreAndMigrate(fixture);
  const memory = new MemorySaver({ region: "eu-west-1" });
  await seedEngineSteps(memory);
  equal(await dumpStore(saver), await dumpStore(memory), "the store's contents");
  expect(await saver.identity()).toMatchObject({ region: "eu-west-1" });
  const all = { threadId: "forked", afterSeq: 0, limit: 10 };
  equal(await saver.commits(all), await memory.commits(all), "commits");
  for (const store of [saver, memory]) {
    expect(await store.prune({ threadId: "forked" })).toBe(1);
    await store.deleteRun("asked-1");
    const again = { threadId: "in-flight", runId: "flying-1", attempt: 1, owner: "w", nonce: "another one".repeat(2) };
    const held = toHeldClaim(await store.claim(again), { n: 1 });
    expect(held.fence.epoch).toBe(2);
    const commit = { ...nextCommit(held, { checkpointId: "b" }), commitId: "in-flight-2" };
    expect(await store.commit([commit])).toEqual([{ ok: true }]);
  }
  equal(await dumpStore(saver), await dumpStore(memory), "the store's contents after the writes");
  equal(await saver.commits(all), await memory.commits(all), "commits after a prune");
  expect((await admitAndClaim(saver, { threadId: "deleted" })).fence.epoch).toBe(3);
});

test("a thread's last-used time includes the fast-path steps of the released format", async () => {
  await using fixture = await RedisFixture.open();
  const saver = await restoreAndMigrate(fixture);
  await saver.updateRun("stepping-1", endState(await requireRun(saver, "stepping-1"), "cancelled"));
  expect(await fixture.command("HGET", fixture.key("stepping", "head"), "touched")).toBe("1700000000999");
});
