// P7, P21: every acknowledged write is stored exactly once and atomically, despite lost responses and a server that
// freezes, crashes or runs out of memory.
import { expect, test } from "vitest";
import type { RedisSaver } from "../../../../adapters/redis/mod.ts";
import type { Commit } from "../../../../src/checkpoint/saver.ts";
import { systemPorts, type Timers } from "../../../../src/ports.ts";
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
import { startRedis } from "../../../support/redis.ts";
import { RestProxy } from "../../../support/redis-rest.ts";
import { Network, Stage } from "./fixture.ts";

/** Speeds up timeouts and backoff, so that retries run out quickly. */
const hasty: Timers = { after: (delayMs, run) => systemPorts.timers.after(delayMs / 10, run) };

interface Line {
  readonly holding: HeldClaim;
  readonly acknowledged: Commit[];
}

/** Commits sequentially and, like the engine, retries the same commit while its outcome is unknown. */
async function work(saver: RedisSaver, { holding, acknowledged }: Line, goOn: () => boolean): Promise<void> {
  while (goOn()) {
    const commit = nextCommit(holding, { writes: [taskWrites(holding, `task-${holding.head.seq}`)] });
    for (;;) {
      const [result] = await saver.commit([commit]);
      if (result?.ok) break;
      // Any other error would mean that the store lost a fence or a head.
      expect(result?.error.code).toBe("Unavailable");
    }
    advanceHead(holding, commit);
    acknowledged.push(commit);
  }
}

async function lines(saver: RedisSaver, count: number): Promise<Line[]> {
  return Promise.all(
    Array.from({ length: count }, async () => ({ holding: await admitAndClaim(saver), acknowledged: [] })),
  );
}

async function expectExactlyOnce(saver: RedisSaver, all: readonly Line[]): Promise<void> {
  for (const { holding, acknowledged } of all) {
    const { threadId } = holding;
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

const ways = { TCP: viaTcp, REST: viaRest };

interface Way extends AsyncDisposable {
  readonly saver: RedisSaver;
  readonly losing: { onAnswer: () => boolean };
}

async function viaTcp(stage: Stage): Promise<Way> {
  const network = await Network.to(stage.url);
  const saver = await stage.saver({ url: network.url });
  return { saver, losing: network, [Symbol.asyncDispose]: () => network[Symbol.asyncDispose]() };
}

async function viaRest(stage: Stage): Promise<Way> {
  const proxy = await RestProxy.start(stage.url);
  const saver = await stage.saver({ url: proxy.url, token: proxy.token });
  return { saver, losing: proxy, [Symbol.asyncDispose]: () => proxy[Symbol.asyncDispose]() };
}

test.each(Object.entries(ways))(
  "P7, P21: stores and acknowledges commits once when responses are lost over %s",
  async (_, open) => {
    await using stage = await Stage.open();
    await using way = await open(stage);
    const all = await lines(way.saver, 8);
    let pieces = 0;
    let lost = 0;
    way.losing.onAnswer = () => {
      pieces += 1;
      if (pieces % 4 !== 0) return true;
      lost += 1;
      return false;
    };
    await Promise.all(all.map((line) => work(way.saver, line, () => line.acknowledged.length < 30)));
    way.losing.onAnswer = () => true;
    expect(lost).toBeGreaterThan(5);
    await expectExactlyOnce(way.saver, all);
  },
);

test.each(Object.entries(ways))(
  "P7, P9, P21: all other writes survive three lost responses over %s",
  async (_, open) => {
    await using stage = await Stage.open();
    await using way = await open(stage);
    const { saver, losing } = way;
    await saver.getRun("warm-up");
    /** Drops the call's first three responses. */
    const withLoss = async <T>(call: () => Promise<T>): Promise<T> => {
      let left = 3;
      losing.onAnswer = () => left-- <= 0;
      const answer = await call();
      expect(left).toBeLessThan(0);
      losing.onAnswer = () => true;
      return answer;
    };
    for (let round = 0; round < 3; round++) {
      const record = await withLoss(() => admitRun(saver, {}, "reject"));
      const claim = await withLoss(() => saver.claim(claimRequest(record)));
      expect(claim.fence.epoch).toBe(1);
      expect(claim.record.state.revision).toBe(2);
      const holding = toHeldClaim(claim);
      const writing = { fence: claim.fence, writes: [taskWrites(holding, "task")] };
      expect(await withLoss(() => saver.putWrites([writing]))).toEqual([{ ok: true }]);
      const behind = await withLoss(() => admitRun(saver, { threadId: holding.threadId }));
      const cancelled = { ...behind.state, status: "cancelled" as const, revision: 2, outcome: { checkpointId: null } };
      expect((await withLoss(() => saver.updateRun(behind.spec.runId, cancelled))).state).toEqual(cancelled);
      await commitStep(saver, holding);
      const last = nextCommit(holding, { finish: finishOf(holding) });
      expect(await withLoss(() => saver.commit([last]))).toEqual([{ ok: true }]);
      expect((await requireRun(saver, holding.runId)).state).toMatchObject({ status: "succeeded", revision: 3 });
      expect(await withLoss(() => saver.prune({ threadId: holding.threadId }))).toBe(1);
      expect((await saver.list({ threadId: holding.threadId, limit: 10 })).length).toBe(1);
      await withLoss(() => saver.deleteRun(behind.spec.runId));
      await withLoss(() => saver.deleteThread(holding.threadId));
      expect(await saver.head(holding.threadId)).toBeUndefined();
      const old = await admitAndClaim(saver, { createdAtMs: 1 });
      await commitFinalStep(saver, old);
      expect(await withLoss(() => saver.expire({ beforeMs: 2, limit: 10 }))).toEqual([old.threadId]);
    }
    expect(await saver.listRuns({ limit: 10 })).toEqual([]);
  },
);

test.each(Object.entries(ways))(
  "P2, P7, P12: an admission with a claimer creates one run and one claim after a lost response over %s",
  async (_, open) => {
    await using stage = await Stage.open();
    await using way = await open(stage);
    const { saver, losing } = way;
    const admit = () => {
      const claimer = { owner: "worker", nonce: freshId("nonce") };
      return saver.admit({ spec: newSpec(), coordinator: null, whenBusy: "reject", claimer });
    };
    await admit();
    // The first response belongs to the index reservation.
    let answers = 0;
    losing.onAnswer = () => ++answers !== 2;
    const { record, created, claim } = await admit();
    expect(answers).toBeGreaterThan(2);
    expect([created, record]).toEqual([true, await requireRun(saver, record.spec.runId)]);
    expect(record.state).toMatchObject({ status: "running", revision: 2, lease: 1, owner: "worker" });
    expect(claim).toMatchObject({ fence: { epoch: 1 }, head: { seq: 0 } });
    await commitFinalStep(saver, toHeldClaim({ ...claim!, record }));
  },
);

test("P7, P21: loses no commit and reloads its scripts when the server is killed and restarted", async () => {
  await using server = await startRedis();
  await using stage = await Stage.open(server.url);
  const saver = await stage.saver();
  const all = await lines(saver, 8);
  let stop = false;
  const working = Promise.all(all.map((line) => work(saver, line, () => !stop)));
  for (let round = 0; round < 3; round++) {
    const before = all.reduce((sum, { acknowledged }) => sum + acknowledged.length, 0);
    while (all.reduce((sum, { acknowledged }) => sum + acknowledged.length, 0) < before + 50) {
      await new Promise(setImmediate);
    }
    await server.kill();
    await server.start();
  }
  stop = true;
  await working;
  await expectExactlyOnce(saver, all);
});

test("P21: reloads scripts after SCRIPT FLUSH", async () => {
  await using stage = await Stage.open();
  const saver = await stage.saver();
  const [line] = await lines(saver, 1);
  for (let round = 1; round <= 3; round++) {
    await stage.ask("SCRIPT", "FLUSH");
    await work(saver, line!, () => line!.acknowledged.length < round * 2);
  }
  await expectExactlyOnce(saver, [line!]);
});

test("P7: retries through a short outage, and reports a long one as Unavailable without leaking the password", async () => {
  await using stage = await Stage.open();
  await using network = await Network.to(stage.url);
  const url = network.url.replace("redis://", "redis://default:very-secret@");
  await stage.ask("ACL", "SETUSER", "default", "nopass");
  const saver = await stage.saver({ url });
  const all = await lines(saver, 4);
  const listen = await network.refuse();
  const commits = all.map(({ holding }) => nextCommit(holding));
  const committing = saver.commit(commits);
  await listen();
  expect(await committing).toEqual(commits.map(() => ({ ok: true })));
  commits.forEach((commit, index) => void advanceHead(all[index]!.holding, commit));
  const listenAgain = await network.refuse();
  const [result] = await saver.commit([nextCommit(all[0]!.holding)]);
  expect(result).toMatchObject({ ok: false, error: { code: "Unavailable", retryable: true } });
  expect(JSON.stringify(result) + String(!result?.ok && result?.error.stack)).not.toContain("very-secret");
  await expect(saver.identity()).rejects.toMatchObject({ code: "Unavailable" });
  await listenAgain();
  await saver.identity();
});

test("P7: commits continue on new connections after the server stops responding", async () => {
  await using stage = await Stage.open();
  await using network = await Network.to(stage.url);
  const saver = await stage.saver({ url: network.url, timeoutMs: 200 });
  const all = await lines(saver, 4);
  await Promise.all(all.map((line) => work(saver, line, () => line.acknowledged.length < 5)));
  network.silence();
  await Promise.all(all.map((line) => work(saver, line, () => line.acknowledged.length < 10)));
  await expectExactlyOnce(saver, all);
});

test("P7: reports a frozen server as Unavailable, and recovers when it resumes", async () => {
  await using server = await startRedis();
  await using stage = await Stage.open(server.url);
  const saver = await stage.saver({ timeoutMs: 100, ports: { ...systemPorts, timers: hasty } });
  const [line] = await lines(saver, 1);
  await work(saver, line!, () => line!.acknowledged.length < 3);
  const pid = Number(/process_id:(\d+)/.exec(String(await stage.ask("INFO", "server")))![1]);
  process.kill(pid, "SIGSTOP");
  const commit = nextCommit(line!.holding);
  try {
    expect(await saver.commit([commit])).toMatchObject([{ ok: false, error: { code: "Unavailable" } }]);
    await expect(saver.identity()).rejects.toMatchObject({ code: "Unavailable" });
  } finally {
    process.kill(pid, "SIGCONT");
  }
  expect(await saver.commit([commit])).toEqual([{ ok: true }]);
  expect((await saver.head(line!.holding.threadId))?.commitId).toBe(commit.commitId);
});

test("P21: an out-of-memory server rejects commits atomically, but still reads, prunes and deletes", async () => {
  await using server = await startRedis({ maxmemory: "16mb" });
  await using stage = await Stage.open(server.url);
  const saver = await stage.saver();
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
  expect(last?.error.code).toBe("ResourceExhausted");
  expect(big.head.seq).toBeGreaterThan(3);
  await stage.ask("CONFIG", "SET", "maxmemory", "64mb");
  await commitFinalStep(saver, big);
  await stage.ask("CONFIG", "SET", "maxmemory", "1mb");
  const commit = nextCommit(small, { finish: finishOf(small), writes: [taskWrites(small, "t")] });
  expect(await saver.commit([commit])).toMatchObject([{ ok: false, error: { code: "ResourceExhausted" } }]);
  expect((await saver.get(small.threadId, ""))?.writes).toEqual([]);
  expect((await requireRun(saver, small.runId)).state.status).toBe("running");
  expect(await saver.prune({ threadId: big.threadId })).toBe(big.head.seq - 1);
  await saver.deleteThread(big.threadId);
  expect(await saver.head(big.threadId)).toBeUndefined();
  await stage.ask("CONFIG", "SET", "maxmemory", "16mb");
  expect(await saver.commit([commit])).toEqual([{ ok: true }]);
  expect((await requireRun(saver, small.runId)).state.status).toBe("succeeded");
});
