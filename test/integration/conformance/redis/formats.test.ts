// Stores written by older versions must stay readable and writable.
import { readdir, readFile } from "node:fs/promises";
import { join } from "node:path";
import { expect, test } from "vitest";
import { format } from "../../../../adapters/redis/store-context.ts";
import { MemorySaver } from "../../../../src/storage/checkpoint/memory/memory-saver.ts";
import { equal } from "../../../../src/testing/assert.ts";
import {
  admitAndClaim,
  advanceHead,
  commitStep,
  endState,
  finishOf,
  nextCommit,
  requireRun,
  toHeldClaim,
} from "../../../../src/testing/conformance/fixtures.ts";
import { dumpStore, seedEngineSteps, seedFormat1, seedPlainSteps } from "../../../fixtures/sqlite/sample-data.ts";
import { RedisFixture } from "./fixture.ts";

const fixtures = join(import.meta.dirname, "../../../fixtures/redis");

test("every format has a fixture", async () => {
  const files = await readdir(fixtures);
  for (let number = 1; number <= format; number++) expect(files).toContain(`format-${number}.json`);
});

async function restoreFormat(fixture: RedisFixture, number: number) {
  const commands = JSON.parse(await readFile(join(fixtures, `format-${number}.json`), "utf8")) as string[][];
  for (const [name, key, ...rest] of commands)
    await fixture.command(name!, key!.replace("stored", fixture.prefix), ...rest);
  return fixture.saver();
}

test.each([
  { number: 1, seed: seedFormat1, pruned: 4 },
  { number: 2, seed: seedPlainSteps, pruned: 1 },
  { number: 3, seed: seedEngineSteps, pruned: 1 },
])("reads and writes a store of format $number", async ({ number, seed, pruned }) => {
  await using fixture = await RedisFixture.open();
  const saver = await restoreFormat(fixture, number);
  const memory = new MemorySaver({ region: "eu-west-1" });
  await seed(memory);
  equal(await dumpStore(saver), await dumpStore(memory), "the store's contents");
  expect(await saver.identity()).toMatchObject({ region: "eu-west-1", format: number });
  const all = { threadId: "forked", afterSeq: 0, limit: 10 };
  equal(await saver.commits(all), await memory.commits(all), "commits");
  for (const store of [saver, memory]) {
    expect(await store.prune({ threadId: "forked" })).toBe(pruned);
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

test.each([1, 2])("writes every field that older processes need to a store of format %i", async (number) => {
  await using fixture = await RedisFixture.open();
  const saver = await restoreFormat(fixture, number);
  const held = await admitAndClaim(saver, { threadId: "t", runId: "r" });
  for (let seq = 1; seq <= 4; seq++) {
    const checkpointId = `r.${seq - 1}`;
    await commitStep(saver, held, { checkpointId, ...(seq === 4 && { finish: finishOf(held) }) });
    expect(await fixture.command("HMGET", fixture.key("t", "data"), `n:\0${checkpointId}`, `v:${seq}`)).not.toContain(
      null,
    );
    expect(await fixture.command("HGET", fixture.key("t", "head"), "commit")).toBe(held.head.commitId);
    const names = Array.from({ length: seq }, (_, at) => `c\0${String(at + 1).padStart(16, "0")}\0r`);
    expect(await fixture.command("ZRANGEBYLEX", fixture.key("t", "order"), "[c", "(d")).toEqual(names);
  }
});

test.each([2, 3])("a thread's last-used time includes the fast-path steps of format %i", async (number) => {
  await using fixture = await RedisFixture.open();
  const saver = await restoreFormat(fixture, number);
  await saver.updateRun("stepping-1", endState(await requireRun(saver, "stepping-1"), "cancelled"));
  expect(await fixture.command("HGET", fixture.key("stepping", "head"), "touched")).toBe("1700000000999");
});

test("switches to the new format mid-run when the store's format number is raised", async () => {
  await using fixture = await RedisFixture.open();
  await restoreFormat(fixture, 2);
  await fixture.command("HSET", `${fixture.prefix}:{meta}`, "format", String(format));
  const saver = await fixture.saver();
  const memory = new MemorySaver({ region: "eu-west-1" });
  await seedPlainSteps(memory);
  const atMs = 1_700_000_005_001;
  for (const store of [saver, memory]) {
    const same = { threadId: "stepping", runId: "stepping-1", attempt: 1, owner: "worker" };
    const held = toHeldClaim(await store.claim({ ...same, nonce: same.runId.padEnd(22, ".") }), { n: 6 });
    for (const seq of [7, 8]) {
      const usual = nextCommit(held, { checkpointId: `stepping-1.${seq - 1}` });
      const commit = { ...usual, commitId: `raised-${seq}`, checkpoint: { ...usual.checkpoint!, atMs: atMs + seq } };
      expect(await store.commit([commit])).toEqual([{ ok: true }]);
      advanceHead(held, commit);
    }
    await store.updateRun(same.runId, endState(await requireRun(store, same.runId), "cancelled"));
  }
  equal(await dumpStore(saver), await dumpStore(memory), "the store's contents");
  expect(await fixture.command("HEXISTS", fixture.key("stepping", "data"), "v:8")).toBe(0);
  expect(await fixture.command("HGET", fixture.key("stepping", "head"), "touched")).toBe(String(atMs + 8));
});

test("P2: an owner fenced out by a format 1 process stays fenced out after the format is raised", async () => {
  await using fixture = await RedisFixture.open();
  const saver = await restoreFormat(fixture, 1);
  const held = await admitAndClaim(saver, { threadId: "t" });
  await fixture.command("HSET", fixture.key("t", "head"), "epoch", "2", "nonce", "another");
  await fixture.command("HSET", `${fixture.prefix}:{meta}`, "format", String(format));
  await saver.identity();
  expect(await saver.commit([nextCommit(held)])).toMatchObject([{ error: { code: "FencedOut" } }]);
});
