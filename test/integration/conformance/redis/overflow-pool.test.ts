/** A saver opens extra connections under load, and keeps working if it cannot. */
import { expect, test } from "vitest";
import {
  dialEveryMs,
  growAtCalls,
  idleTimeoutMs,
  maxExtraConnections,
  targetCalls,
} from "../../../../adapters/redis/connection/overflow-pool.ts";
import type { RedisSaver } from "../../../../adapters/redis/mod.ts";
import { type Ports, systemPorts } from "../../../../src/ports.ts";
import {
  admitAndClaim,
  admitRun,
  advanceHead,
  commitStep,
  nextCommit,
  taskWrites,
} from "../../../../src/testing/conformance/fixtures.ts";
import { startRedis } from "../../../support/redis.ts";
import { RedisFixture, RedisProxy } from "./fixture.ts";

const threads = growAtCalls * (maxExtraConnections + 2);

/** Starts a dedicated server, because the tests count its clients. The saver's clock advances only manually. */
async function open(stack: AsyncDisposableStack) {
  const server = stack.use(await startRedis());
  const fixture = stack.use(await RedisFixture.open(server.url));
  const network = stack.use(await RedisProxy.to(server.url));
  const time = { nowMs: 0 };
  const warnings: unknown[] = [];
  const ports: Ports = {
    ...systemPorts,
    clock: { ...systemPorts.clock, monotonicMs: () => time.nowMs },
    logger: { log: (_level, _message, fields) => void warnings.push(fields) },
  };
  const saver = await fixture.saver({ url: network.url, ports, timeoutMs: 3_000 });
  const all = await Promise.all(Array.from({ length: threads }, () => admitAndClaim(saver)));
  const clients = async () => String(await fixture.command("CLIENT", "LIST")).split("\n");
  return {
    fixture,
    network,
    saver,
    time,
    warnings,
    first: all[0]!,
    /** Counts the saver's connections that have run a script. */
    writers: async () => (await clients()).filter((line) => /name=agentmatic .*cmd=eval/.test(line)).length,
    connections: async () => (await clients()).filter((line) => line.includes("name=agentmatic ")).length,
    /** Advances the clock and commits on `count` threads concurrently. */
    async step(passMs = dialEveryMs, count = threads) {
      time.nowMs += passMs;
      const some = all.slice(0, count);
      const commits = some.map((held) => nextCommit(held));
      expect((await saver.commit(commits)).filter(({ ok }) => !ok)).toEqual([]);
      for (const [index, held] of some.entries()) advanceHead(held, commits[index]!);
    },
    async expectHeads(reader: RedisSaver) {
      const heads = await Promise.all(all.map(({ threadId }) => reader.head(threadId)));
      expect(heads.map((head) => head?.commitId)).toEqual(all.map(({ head }) => head.commitId));
    },
  };
}

async function openUnderLoad(stack: AsyncDisposableStack) {
  const context = await open(stack);
  await expect.poll(() => context.step().then(context.writers), { timeout: 10_000 }).toBe(1 + maxExtraConnections);
  return context;
}

test("opens extra connections under load up to the limit, and closes them when idle", async () => {
  await using stack = new AsyncDisposableStack();
  const { saver, step, connections, time, first, expectHeads } = await openUnderLoad(stack);
  for (let count = 0; count < 3; count++) await step();
  await commitStep(saver, first);
  expect(await connections()).toBe(1 + maxExtraConnections);
  time.nowMs += idleTimeoutMs + 1;
  await commitStep(saver, first);
  await expect.poll(connections).toBe(1);
  await expectHeads(saver);
});

test("keeps only the extra connections that are still needed", async () => {
  await using stack = new AsyncDisposableStack();
  const { step, connections } = await openUnderLoad(stack);
  for (let count = 0; count < 3; count++) await step(idleTimeoutMs / 2, targetCalls + 1);
  await expect.poll(connections).toBe(2);
});

test("admissions to one thread get tickets in call order", async () => {
  await using stack = new AsyncDisposableStack();
  const { saver } = await openUnderLoad(stack);
  const records = await Promise.all(Array.from({ length: threads }, () => admitRun(saver, { threadId: "t" })));
  expect(records.map(({ ticket }) => ticket)).toEqual(records.map((_, at) => at + 1));
});

test("keeps task writes in order", async () => {
  await using stack = new AsyncDisposableStack();
  const { saver, first } = await openUnderLoad(stack);
  // The first writes are large, so later ones would overtake them on another connection.
  const batch = Array.from({ length: threads }, (_, at) => {
    const data = new Uint8Array(at < targetCalls ? 100_000 : 1).fill(at === threads - 1 ? 66 : 65);
    return { fence: first.fence, writes: [{ ...taskWrites(first, "t"), data }] };
  });
  await saver.putWrites(batch);
  expect((await saver.get(first.threadId, ""))?.writes.map(({ data }) => data.at(-1))).toEqual([66]);
});

test("close() closes the extra connections", async () => {
  await using stack = new AsyncDisposableStack();
  const { saver, connections } = await openUnderLoad(stack);
  await saver.close();
  await expect.poll(connections).toBe(0);
});

test("keeps committing and backs off when the server reaches maxclients", async () => {
  await using stack = new AsyncDisposableStack();
  const { fixture, saver, step, connections, expectHeads } = await open(stack);
  await fixture.command("CONFIG", "SET", "maxclients", "2");
  const rejected = async () =>
    Number(/rejected_connections:(\d+)/.exec(String(await fixture.command("INFO", "stats")))![1]);
  await step();
  await expect.poll(rejected).toBe(1);
  for (let count = 0; count < 5; count++) await step(0);
  expect(await rejected()).toBe(1);
  await fixture.command("CONFIG", "SET", "maxclients", "100");
  await expect.poll(() => step().then(connections), { timeout: 10_000 }).toBe(1 + maxExtraConnections);
  await expectHeads(saver);
});

test("commits do not wait for an extra connection to open", async () => {
  await using stack = new AsyncDisposableStack();
  const { network, step, warnings } = await open(stack);
  network.ignoresNew = true;
  for (let count = 0; count <= maxExtraConnections; count++) await step();
  expect(warnings).toEqual([]);
});

test("stores each commit once when any connection loses a response", async () => {
  await using stack = new AsyncDisposableStack();
  const { fixture, network, step, expectHeads } = await openUnderLoad(stack);
  for (const lostAt of [4, 3, 2, 1]) {
    let responses = 0;
    network.onResponse = () => ++responses !== lostAt;
    while (responses < lostAt) await step();
  }
  await expectHeads(await fixture.saver());
});

test("drops the extra connections when the main one stops responding", async () => {
  await using stack = new AsyncDisposableStack();
  const { network, saver, step, first, warnings } = await openUnderLoad(stack);
  network.silence();
  await commitStep(saver, first);
  await step();
  expect(warnings).toMatchObject([{ port: Number(new URL(network.url).port) }]);
});

test("does not reuse extra connections after the idle timeout", async () => {
  await using stack = new AsyncDisposableStack();
  const { step, connections } = await openUnderLoad(stack);
  await step(idleTimeoutMs + 1);
  await expect.poll(connections).toBe(2);
});
