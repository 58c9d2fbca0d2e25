/** P21: plain supersteps update only the `tip` field, and a single server gets those of many threads in one script. */
import { afterEach, beforeEach, expect, test } from "vitest";
import { maxInlineChars } from "../../../../adapters/redis/codec/commits.ts";
import { maxBatchChars, maxBatchSize } from "../../../../adapters/redis/connection/script-batcher.ts";
import { TcpTransport } from "../../../../adapters/redis/connection/tcp-transport.ts";
import type { ScriptCall, Transport } from "../../../../adapters/redis/connection/transport-interface.ts";
import { makeKeys } from "../../../../adapters/redis/keys.ts";
import { releaseTokens, reserve } from "../../../../adapters/redis/lua/indexes.ts";
import { LuaSaverBase } from "../../../../adapters/redis/lua-saver-base.ts";
import type { Commit, Saver } from "../../../../src/storage/checkpoint/saver.ts";
import {
  admitAndClaim,
  admitRun,
  advanceHead,
  commitFinalStep,
  commitStep,
  finishOf,
  type HeldClaim,
  nextCommit,
  type StepOptions,
  takeOverRun,
} from "../../../../src/testing/conformance/fixtures.ts";
import { RedisCluster } from "../../../support/redis/redis-cluster.ts";
import { startRedis } from "../../../support/redis.ts";
import { definePlainSuperstepTests } from "../plain-superstep-tests.ts";
import { RedisFixture } from "./fixture.ts";

let stack: AsyncDisposableStack;
let fixture: RedisFixture;

beforeEach(async () => {
  stack = new AsyncDisposableStack();
  fixture = stack.use(await RedisFixture.open());
});

afterEach(() => stack.disposeAsync());

definePlainSuperstepTests(() => fixture.saver());

/** Opens a saver that records its script calls and, like a proxy, routes each by its first key. */
async function openRecordingSaver(urls: readonly string[], serverOf: (key: string) => number = () => 0) {
  const calls: ScriptCall[] = [];
  const saver = new LuaSaverBase({ prefix: fixture.prefix }, (transportOptions): Transport => {
    const servers = urls.map((url) => new TcpTransport({ url, ...transportOptions }));
    return {
      name: "Redis",
      isOneServer: true,
      script(call, lane) {
        if (call.source === undefined) calls.push(call);
        return servers[serverOf(call.keys[0]!)]!.script(call, lane);
      },
      command: (args) => servers[0]!.command(args),
      close: async () => void (await Promise.all(servers.map((server) => server.close()))),
    };
  });
  await stack.use(saver).setup();
  /** Returns the batch size of each script that `work` sends. */
  const batchSizesOf = async (work: () => Promise<unknown>) => {
    calls.length = 0;
    await work();
    return calls.map(({ weight }) => weight);
  };
  return { saver, weightsOf: batchSizesOf };
}

const claimThreads = (saver: Saver, count: number) =>
  Promise.all(Array.from({ length: count }, (_, at) => admitAndClaim(saver, { threadId: `thread-${at}` })));

/** Commits a step on each thread, and returns "ok" or the error code for each. */
function step(saver: Saver, all: readonly HeldClaim[], options?: StepOptions): Promise<string[]> {
  return commitAll(
    saver,
    all,
    all.map((held) => nextCommit(held, options)),
  );
}

function lastStep(saver: Saver, all: readonly HeldClaim[]): Promise<string[]> {
  return commitAll(
    saver,
    all,
    all.map((held) => nextCommit(held, { finish: finishOf(held) })),
  );
}

async function commitAll(saver: Saver, all: readonly HeldClaim[], commits: readonly Commit[]): Promise<string[]> {
  return (await saver.commit(commits)).map((result, at) => {
    if (result.ok) advanceHead(all[at]!, commits[at]!);
    return result.ok ? "ok" : result.error.code;
  });
}

async function expectHeads(saver: Saver, all: readonly HeldClaim[], seq: number): Promise<void> {
  for (const { threadId, head } of all) expect(await saver.head(threadId)).toEqual({ ...head, seq });
}

test("a run's plain supersteps share one order entry, and an idle thread has no tip", async () => {
  const saver = await fixture.saver();
  const held = await admitAndClaim(saver, { threadId: "t", runId: "r" });
  for (let count = 0; count < 249; count++) await commitStep(saver, held);
  expect(await fixture.command("HGET", fixture.key("t", "head"), "seq")).toBeNull();
  const seqs = async () => (await saver.list({ threadId: "t", limit: 1000 })).map(({ checkpoint }) => checkpoint.seq);
  const down = (from: number) => Array.from({ length: from }, (_, at) => from - at);
  expect(await seqs()).toEqual(down(249));
  await commitFinalStep(saver, held);
  expect(await seqs()).toEqual(down(250));
  expect(await fixture.command("ZLEXCOUNT", fixture.key("t", "order"), "[c", "(d")).toBe(1);
  expect(await fixture.command("HMGET", fixture.key("t", "data"), "tip", "at")).toEqual([null, null]);
});

test("stores a step in one field unless it is large or its values contain NUL", async () => {
  const saver = await fixture.saver();
  const held = await admitAndClaim(saver, { threadId: "t", runId: "r" });
  const bytes = (text: string) => new TextEncoder().encode(text);
  const texts = ["line\nbreak, ü", "x".repeat(maxInlineChars), "a\0b", ""];
  for (const [at, text] of texts.entries()) {
    const values = { [`channel${at}`]: bytes(text) };
    await commitStep(saver, held, { checkpointId: `r.${at}`, values });
  }
  const long = nextCommit(held, { checkpointId: "r.4", values: { channel4: bytes("small") } });
  await saver.commit([{ ...long, checkpoint: { ...long.checkpoint!, body: bytes("x".repeat(maxInlineChars)) } }]);
  texts.push("small");
  const fields = ((await fixture.command("HKEYS", fixture.key("t", "data"))) as string[]).filter((name) =>
    /^.:/.test(name),
  );
  expect(fields.sort()).toEqual(["m:1", "m:2", "m:3", "m:4", "m:5", "v:2", "v:3", "v:5"]);
  const { checkpoint } = (await saver.get("t", ""))!;
  expect(Object.values(checkpoint.values)).toEqual(texts.map(bytes));
  const commits = await saver.commits({ threadId: "t", afterSeq: 0, limit: 10 });
  expect(commits.flatMap((commit) => Object.values(commit.checkpoint.values))).toEqual(texts.map(bytes));
});

test("lists a run's checkpoints past more entries of other runs than one script scans", async () => {
  const saver = await fixture.saver({ durability: "none" });
  const held = await admitAndClaim(saver, { threadId: "t", runId: "r" });
  for (let count = 0; count < 3; count++) await commitStep(saver, held);
  await commitFinalStep(saver, held);
  const others = Array.from({ length: 5_300 }, (_, at) => ["0", `c\0${String(at + 5).padStart(16, "0")}\0other`]);
  await fixture.command("ZADD", fixture.key("t", "order"), ...others.flat());
  const found = await saver.list({ threadId: "t", runId: "r", limit: 10 });
  expect(found.map(({ checkpoint }) => checkpoint.seq)).toEqual([4, 3, 2, 1]);
});

test("batches concurrent steps and admissions within the count and size limits", async () => {
  const { saver, weightsOf: batchSizesOf } = await openRecordingSaver([fixture.url]);
  const all = await claimThreads(saver, maxBatchSize + 3);
  const expectBatches = (sizes: readonly (number | undefined)[], limit: number) => {
    const largest = Math.max(...sizes.map((size = 1) => size));
    expect(largest).toBeGreaterThan(1);
    expect(largest).toBeLessThanOrEqual(limit);
  };
  expectBatches(await batchSizesOf(() => step(saver, all)), maxBatchSize);
  const values = { big: new Uint8Array(maxBatchChars / 2).fill(65) };
  expectBatches(await batchSizesOf(() => step(saver, all.slice(0, 5), { values })), maxBatchChars / values.big.length);
  expectBatches(await batchSizesOf(() => Promise.all([admitRun(saver), admitRun(saver)])), maxBatchSize);
});

test("P7: keeps batching final steps after a rejected and a duplicate commit", async () => {
  const { saver, weightsOf: batchSizesOf } = await openRecordingSaver([fixture.url]);
  const all = await claimThreads(saver, 6);
  await takeOverRun(saver, all[1]!);
  const twice = nextCommit(all[2]!, { finish: finishOf(all[2]!) });
  expect(await saver.commit([twice, twice])).toEqual([{ ok: true }, { ok: true }]);
  expect(await lastStep(saver, [all[0]!, all[1]!, all[3]!])).toEqual(["ok", "FencedOut", "ok"]);
  expect((await batchSizesOf(() => lastStep(saver, all.slice(4))))[0]).toBeGreaterThan(1);
  await expectHeads(saver, [all[0]!, ...all.slice(3)], 1);
  const live = () => fixture.command("ZRANGE", `${fixture.prefix}:{index}:live`, "0", "-1");
  await expect.poll(live).toEqual([`${all[1]!.runId}\0thread-1`]);
  expect(await fixture.command("HKEYS", `${fixture.prefix}:{index}:open`)).toEqual([all[1]!.runId]);
});

test("P12: rejects one of two batched admissions of the same ID to different threads", async () => {
  const saver = await fixture.saver();
  const results = await Promise.allSettled(
    ["a", "a", "b"].map((threadId) => admitRun(saver, { runId: "r", threadId, inputHash: threadId })),
  );
  const outcomes = results.map((result) =>
    result.status === "fulfilled" ? result.value.spec.threadId : result.reason.code,
  );
  expect(outcomes).toEqual(["a", "a", "AlreadyExists"]);
  expect(await fixture.command("ZRANGE", `${fixture.prefix}:{index}:runs`, "0", "-1")).toEqual(["r\0a"]);
});

test("P12: batched admissions of a run each leave a token, and an invalid timestamp fails only its own", async () => {
  const saver = await fixture.saver();
  const args = ["first", "second"].flatMap((token) => ["r", "t", token, "1", ""]);
  const { index } = makeKeys(fixture.prefix);
  await fixture.command("EVAL", reserve, String(index.length), ...index, ...args);
  expect(await fixture.command("HGET", `${fixture.prefix}:{index}:open`, "r")).toMatch(/^\d+ first second$/);
  await fixture.command("EVAL", reserve, String(index.length), ...index, "r", "t", "second", "1", "");
  expect(await fixture.command("HGET", `${fixture.prefix}:{index}:open`, "r")).toMatch(/^\d+ first second$/);
  const settled = ["second", "first"].flatMap((token) => ["r", "t", token, "over"]);
  expect(await fixture.command("EVAL", releaseTokens, String(index.length), ...index, ...settled)).toEqual([0, 1]);
  expect(await fixture.command("EXISTS", `${fixture.prefix}:{index}:open`, `${fixture.prefix}:{index}:live`)).toBe(0);
  const results = await Promise.allSettled([1, Number.NaN, 3].map((createdAtMs) => admitRun(saver, { createdAtMs })));
  expect(results.map((result) => result.status === "fulfilled" || result.reason.code)).toEqual([
    true,
    "InvalidArgument",
    true,
  ]);
});

test("a rejected commit does not fail its batch or disable batching", async () => {
  const { saver, weightsOf: batchSizesOf } = await openRecordingSaver([fixture.url]);
  const all = await claimThreads(saver, 6);
  await takeOverRun(saver, all[1]!);
  await saver.deleteThread(all[2]!.threadId, all[2]!.runId);
  await fixture.command("SET", fixture.key(all[4]!.threadId, "data"), "somebody else's");
  expect(await step(saver, all.slice(0, 4))).toEqual(["ok", "FencedOut", "FencedOut", "ok"]);
  expect(await step(saver, all.slice(3))).toEqual(["ok", "FailedPrecondition", "ok"]);
  await expectHeads(saver, [all[3]!], 2);
  expect((await batchSizesOf(() => step(saver, [all[0]!, all[5]!])))[0]).toBeGreaterThan(1);
});

test("stops batching behind a proxy that routes by the first key, and stores each step on the right server", async () => {
  const other = stack.use(await startRedis());
  const { saver, weightsOf: batchSizesOf } = await openRecordingSaver([fixture.url, other.url], (key) =>
    Number(/thread-[13]/.test(key)),
  );
  const all = await claimThreads(saver, 4);
  expect(await step(saver, all)).toEqual(["ok", "ok", "ok", "ok"]);
  expect(await batchSizesOf(() => step(saver, all))).toEqual([1, 1, 1, 1]);
  expect(await lastStep(saver, all)).toEqual(["ok", "ok", "ok", "ok"]);
  await expectHeads(saver, all, 3);
  expect((await fixture.keys()).filter((key) => /thread-[13]/.test(key))).toEqual([]);
});

test("stops batching if the server rejects cross-slot keys", async () => {
  const cluster = stack.use(await RedisCluster.start(1));
  const { saver, weightsOf: batchSizesOf } = await openRecordingSaver([cluster.nodes[0]!.url]);
  const all = await claimThreads(saver, 4);
  expect(await step(saver, all)).toEqual(["ok", "ok", "ok", "ok"]);
  expect(await batchSizesOf(() => step(saver, all))).toEqual([1, 1, 1, 1]);
  expect(await lastStep(saver, all)).toEqual(["ok", "ok", "ok", "ok"]);
  await expectHeads(saver, all, 3);
});
