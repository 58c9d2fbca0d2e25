// P7, P21: every acknowledged write is stored exactly once and atomically, despite lost responses and a server that
// freezes, crashes or runs out of memory.
import { expect, test } from "vitest";
import type { RedisSaver } from "../../../../adapters/redis/mod.ts";
import { systemPorts, type Timers } from "../../../../src/ports.ts";
import type { Commit } from "../../../../src/storage/checkpoint/saver.ts";
import {
  admitAndClaim,
  admitRun,
  advanceHead,
  bytes,
  claimRequest,
  commitFinalStep,
  commitStep,
  finishOf,
  freshId,
  type HeldClaim,
  maxPageSize,
  newSpec,
  nextCommit,
  requireRun,
  taskWrites,
  toHeldClaim,
} from "../../../../src/testing/conformance/fixtures.ts";
import { RestProxy } from "../../../support/redis/redis-rest.ts";
import { startRedis } from "../../../support/redis.ts";
import { RedisFixture, RedisProxy } from "./fixture.ts";

/** Speeds up timeouts and backoff, so that retries run out quickly. */
const fastTimers: Timers = { after: (delayMs, run) => systemPorts.timers.after(delayMs / 10, run) };

interface Writer {
  readonly held: HeldClaim;
  readonly acknowledged: Commit[];
}

/** Commits sequentially and, like the engine, retries the same commit while its outcome is unknown. */
async function commitWhile(
  saver: RedisSaver,
  { held, acknowledged }: Writer,
  shouldContinue: () => boolean,
): Promise<void> {
  while (shouldContinue()) {
    const commit = nextCommit(held, { writes: [taskWrites(held, `task-${held.head.seq}`)] });
    for (;;) {
      const [result] = await saver.commit([commit]);
      if (result?.ok) break;
      // Any other error would mean that the store lost a fence or a head.
      expect(result?.error.code).toBe("Unavailable");
    }
    advanceHead(held, commit);
    acknowledged.push(commit);
  }
}

async function createWriters(saver: RedisSaver, count: number): Promise<Writer[]> {
  return Promise.all(
    Array.from({ length: count }, async () => ({ held: await admitAndClaim(saver), acknowledged: [] })),
  );
}

async function expectExactlyOnce(saver: RedisSaver, writers: readonly Writer[]): Promise<void> {
  for (const { held, acknowledged } of writers) {
    const { threadId } = held;
    const rows = await saver.commits({ threadId, afterSeq: 0, limit: maxPageSize });
    expect(rows.map(({ seq, checkpoint }) => [seq, checkpoint.checkpointId])).toEqual(
      acknowledged.map(({ seq, checkpoint }) => [seq, checkpoint!.checkpointId]),
    );
    const listed = await saver.list({ threadId, limit: maxPageSize });
    expect(listed.length).toBe(acknowledged.length);
    // The first commit's write belongs to no checkpoint, as there was none before it.
    expect(listed.flatMap(({ writes }) => writes).length).toBe(Math.max(0, acknowledged.length - 1));
    expect((await saver.head(threadId))?.commitId).toBe(acknowledged.at(-1)?.commitId);
  }
}

const transports = { TCP: viaTcp, REST: viaRest };

interface ProxiedSaver extends AsyncDisposable {
  readonly saver: RedisSaver;
  readonly proxy: { onResponse: () => boolean };
}

async function viaTcp(fixture: RedisFixture): Promise<ProxiedSaver> {
  const network = await RedisProxy.to(fixture.url);
  const saver = await fixture.saver({ url: network.url });
  return { saver, proxy: network, [Symbol.asyncDispose]: () => network[Symbol.asyncDispose]() };
}

async function viaRest(fixture: RedisFixture): Promise<ProxiedSaver> {
  const proxy = await RestProxy.start(fixture.url);
  const saver = await fixture.saver({ url: proxy.url, token: proxy.token });
  return { saver, proxy: proxy, [Symbol.asyncDispose]: () => proxy[Symbol.asyncDispose]() };
}

test.each(Object.entries(transports))(
  "P7, P21: stores and acknowledges commits once when responses are lost over %s",
  async (_, open) => {
    await using fixture = await RedisFixture.open();
    await using proxied = await open(fixture);
    const writers = await createWriters(proxied.saver, 8);
    let responses = 0;
    let lost = 0;
    proxied.proxy.onResponse = () => {
      responses += 1;
      if (responses % 4 !== 0) return true;
      lost += 1;
      return false;
    };
    await Promise.all(
      writers.map((writer) => commitWhile(proxied.saver, writer, () => writer.acknowledged.length < 30)),
    );
    proxied.proxy.onResponse = () => true;
    expect(lost).toBeGreaterThan(5);
    await expectExactlyOnce(proxied.saver, writers);
  },
);

test.each(Object.entries(transports))(
  "P7, P9, P21: all other writes survive three lost responses over %s",
  async (_, open) => {
    await using fixture = await RedisFixture.open();
    await using proxied = await open(fixture);
    const { saver, proxy } = proxied;
    await saver.getRun("warm-up");
    /** Drops the call's first three responses. */
    const withLoss = async <T>(call: () => Promise<T>): Promise<T> => {
      let left = 3;
      proxy.onResponse = () => left-- <= 0;
      const result = await call();
      expect(left).toBeLessThan(0);
      proxy.onResponse = () => true;
      return result;
    };
    for (let round = 0; round < 3; round++) {
      const record = await withLoss(() => admitRun(saver, {}, "reject"));
      const claim = await withLoss(() => saver.claim(claimRequest(record)));
      expect(claim.fence.epoch).toBe(1);
      expect(claim.record.state.revision).toBe(2);
      const held = toHeldClaim(claim);
      const writing = { fence: claim.fence, writes: [taskWrites(held, "task")] };
      expect(await withLoss(() => saver.putWrites([writing]))).toEqual([{ ok: true }]);
      const queued = await withLoss(() => admitRun(saver, { threadId: held.threadId }));
      const cancelled = { ...queued.state, status: "cancelled" as const, revision: 2, outcome: { checkpointId: null } };
      expect((await withLoss(() => saver.updateRun(queued.spec.runId, cancelled))).state).toEqual(cancelled);
      await commitStep(saver, held);
      const last = nextCommit(held, { finish: finishOf(held) });
      expect(await withLoss(() => saver.commit([last]))).toEqual([{ ok: true }]);
      expect((await requireRun(saver, held.runId)).state).toMatchObject({ status: "succeeded", revision: 3 });
      expect(await withLoss(() => saver.prune({ threadId: held.threadId }))).toBe(1);
      expect((await saver.list({ threadId: held.threadId, limit: 10 })).length).toBe(1);
      await withLoss(() => saver.deleteRun(queued.spec.runId));
      await withLoss(() => saver.deleteThread(held.threadId));
      expect(await saver.head(held.threadId)).toBeUndefined();
      const old = await admitAndClaim(saver, { createdAtMs: 1 });
      await commitFinalStep(saver, old);
      expect(await withLoss(() => saver.expire({ beforeMs: 2, limit: 10 }))).toEqual([old.threadId]);
    }
    expect(await saver.listRuns({ limit: 10 })).toEqual([]);
  },
);

test.each(Object.entries(transports))(
  "P2, P7, P12: an admission with a claimer creates one run and one claim after a lost response over %s",
  async (_, open) => {
    await using fixture = await RedisFixture.open();
    await using proxied = await open(fixture);
    const { saver, proxy } = proxied;
    const admit = () => {
      const claimer = { owner: "worker", nonce: freshId("nonce") };
      return saver.admit({ spec: newSpec(), coordinator: null, whenBusy: "reject", claimer });
    };
    await admit();
    // The first response belongs to the index reservation.
    let responses = 0;
    proxy.onResponse = () => ++responses !== 2;
    const { record, created, claim } = await admit();
    expect(responses).toBeGreaterThan(2);
    expect([created, record]).toEqual([true, await requireRun(saver, record.spec.runId)]);
    expect(record.state).toMatchObject({ status: "running", revision: 2, lease: 1, owner: "worker" });
    expect(claim).toMatchObject({ fence: { epoch: 1 }, head: { seq: 0 } });
    await commitFinalStep(saver, toHeldClaim({ ...claim!, record }));
  },
);

test("P7, P21: loses no commit and reloads its scripts when the server is killed and restarted", async () => {
  await using server = await startRedis();
  await using fixture = await RedisFixture.open(server.url);
  const saver = await fixture.saver();
  const writers = await createWriters(saver, 8);
  let stop = false;
  const working = Promise.all(writers.map((writer) => commitWhile(saver, writer, () => !stop)));
  for (let round = 0; round < 3; round++) {
    const before = writers.reduce((sum, { acknowledged }) => sum + acknowledged.length, 0);
    while (writers.reduce((sum, { acknowledged }) => sum + acknowledged.length, 0) < before + 50) {
      await new Promise(setImmediate);
    }
    await server.kill();
    await server.start();
  }
  stop = true;
  await working;
  await expectExactlyOnce(saver, writers);
});

test("P21: reloads scripts after SCRIPT FLUSH", async () => {
  await using fixture = await RedisFixture.open();
  const saver = await fixture.saver();
  const [writer] = await createWriters(saver, 1);
  for (let round = 1; round <= 3; round++) {
    await fixture.command("SCRIPT", "FLUSH");
    await commitWhile(saver, writer!, () => writer!.acknowledged.length < round * 2);
  }
  await expectExactlyOnce(saver, [writer!]);
});

test("P7: retries through a short outage, and reports a long one as Unavailable without leaking the password", async () => {
  await using fixture = await RedisFixture.open();
  await using network = await RedisProxy.to(fixture.url);
  const url = network.url.replace("redis://", "redis://default:very-secret@");
  await fixture.command("ACL", "SETUSER", "default", "nopass");
  const saver = await fixture.saver({ url });
  const writers = await createWriters(saver, 4);
  const listen = await network.refuse();
  const commits = writers.map(({ held }) => nextCommit(held));
  const committing = saver.commit(commits);
  await listen();
  expect(await committing).toEqual(commits.map(() => ({ ok: true })));
  commits.forEach((commit, index) => void advanceHead(writers[index]!.held, commit));
  const listenAgain = await network.refuse();
  const [result] = await saver.commit([nextCommit(writers[0]!.held)]);
  expect(result).toMatchObject({ ok: false, error: { code: "Unavailable", retryable: true } });
  expect(JSON.stringify(result) + String(!result?.ok && result?.error.stack)).not.toContain("very-secret");
  await expect(saver.identity()).rejects.toMatchObject({ code: "Unavailable" });
  await listenAgain();
  await saver.identity();
});

test("P7: commits continue on new connections after the server stops responding", async () => {
  await using fixture = await RedisFixture.open();
  await using network = await RedisProxy.to(fixture.url);
  const saver = await fixture.saver({ url: network.url, timeoutMs: 200 });
  const writers = await createWriters(saver, 4);
  await Promise.all(writers.map((writer) => commitWhile(saver, writer, () => writer.acknowledged.length < 5)));
  network.silence();
  await Promise.all(writers.map((writer) => commitWhile(saver, writer, () => writer.acknowledged.length < 10)));
  await expectExactlyOnce(saver, writers);
});

test("P7: reports a frozen server as Unavailable, and recovers when it resumes", async () => {
  await using server = await startRedis();
  await using fixture = await RedisFixture.open(server.url);
  const saver = await fixture.saver({ timeoutMs: 100, ports: { ...systemPorts, timers: fastTimers } });
  const [writer] = await createWriters(saver, 1);
  await commitWhile(saver, writer!, () => writer!.acknowledged.length < 3);
  const pid = Number(/process_id:(\d+)/.exec(String(await fixture.command("INFO", "server")))![1]);
  process.kill(pid, "SIGSTOP");
  const commit = nextCommit(writer!.held);
  try {
    expect(await saver.commit([commit])).toMatchObject([{ ok: false, error: { code: "Unavailable" } }]);
    await expect(saver.identity()).rejects.toMatchObject({ code: "Unavailable" });
  } finally {
    process.kill(pid, "SIGCONT");
  }
  expect(await saver.commit([commit])).toEqual([{ ok: true }]);
  expect((await saver.head(writer!.held.threadId))?.commitId).toBe(commit.commitId);
});

test("P21: an out-of-memory server rejects commits atomically, but still reads, prunes and deletes", async () => {
  await using server = await startRedis({ maxmemory: "16mb" });
  await using fixture = await RedisFixture.open(server.url);
  const saver = await fixture.saver();
  const [big, small] = [await admitAndClaim(saver), await admitAndClaim(saver)];
  await commitStep(saver, small);
  const text = bytes("x".repeat(1_000_000));
  const fill = async () => {
    const commit = nextCommit(big, { values: { text } });
    const [result] = await saver.commit([commit]);
    if (result?.ok) advanceHead(big, commit);
    return result;
  };
  let last = await fill();
  while (last?.ok) last = await fill();
  expect(last?.error.code).toBe("Unavailable");
  expect(big.head.seq).toBeGreaterThan(3);
  await fixture.command("CONFIG", "SET", "maxmemory", "64mb");
  await commitFinalStep(saver, big);
  await fixture.command("CONFIG", "SET", "maxmemory", "1mb");
  const commit = nextCommit(small, { finish: finishOf(small), writes: [taskWrites(small, "t")] });
  expect(await saver.commit([commit])).toMatchObject([{ ok: false, error: { code: "Unavailable" } }]);
  expect((await saver.get(small.threadId, ""))?.writes).toEqual([]);
  expect((await requireRun(saver, small.runId)).state.status).toBe("running");
  expect(await saver.prune({ threadId: big.threadId })).toBe(big.head.seq - 1);
  await saver.deleteThread(big.threadId);
  expect(await saver.head(big.threadId)).toBeUndefined();
  await fixture.command("CONFIG", "SET", "maxmemory", "16mb");
  expect(await saver.commit([commit])).toEqual([{ ok: true }]);
  expect((await requireRun(saver, small.runId)).state.status).toBe("succeeded");
});
