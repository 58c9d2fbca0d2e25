/** P21 on the wire: each step takes one round trip and one script, over both TCP and REST. */
import { expect, test } from "vitest";
import type { RedisSaver } from "../../../../adapters/redis/mod.ts";
import { adopt } from "../../../../src/run/lifecycle/state-transitions.ts";
import {
  admitAndClaim,
  admitRun,
  advanceHead,
  claimRequest,
  commitFinalStep,
  commitStep,
  finishOf,
  freshId,
  newSpec,
  nextCommit,
  requireRun,
  taskWrites,
} from "../../../../src/testing/conformance/fixtures.ts";
import {
  admitAndPause,
  consume,
  message,
  nowMs,
  pauseRun,
  wakeRequest,
  wakeRuns,
} from "../../../../src/testing/conformance/wait-fixtures.ts";
import { RestProxy } from "../../../support/redis/redis-rest.ts";
import { RedisFixture, RedisProxy } from "./fixture.ts";

interface MeteredSaver extends AsyncDisposable {
  readonly saver: RedisSaver;
  readonly count: () => number;
}

const transports: Readonly<Record<string, (fixture: RedisFixture) => Promise<MeteredSaver>>> = {
  async TCP(fixture) {
    const network = await RedisProxy.to(fixture.url);
    const saver = await fixture.saver({ url: network.url });
    return { saver, count: () => network.roundTrips, [Symbol.asyncDispose]: () => network[Symbol.asyncDispose]() };
  },
  async REST(fixture) {
    const proxy = await RestProxy.start(fixture.url);
    const saver = await fixture.saver({ url: proxy.url, token: proxy.token });
    return { saver, count: () => proxy.requests, [Symbol.asyncDispose]: () => proxy[Symbol.asyncDispose]() };
  },
};

test.each(Object.entries(transports))(
  "P21: each operation takes its expected number of round trips over %s",
  async (_, open) => {
    await using fixture = await RedisFixture.open();
    await using metered = await open(fixture);
    const { saver } = metered;
    /** Measures the second call, since the first one connects and loads scripts. */
    const countRoundTrips = async (work: () => Promise<unknown>) => {
      await work();
      const before = metered.count();
      await work();
      return metered.count() - before;
    };
    const other = await fixture.saver();
    const held = await admitAndClaim(other);
    const { runId, threadId } = held;
    const record = await requireRun(other, runId);
    const costs = {
      admission: await countRoundTrips(() => admitRun(saver)),
      "admission with claim": await countRoundTrips(async () => {
        const claimer = { owner: "worker", nonce: freshId("nonce") };
        const { claim } = await saver.admit({ spec: newSpec(), coordinator: null, whenBusy: "enqueue", claimer });
        expect(claim?.fence.nonce).toBe(claimer.nonce);
        expect(claim?.mail).toEqual({ seen: 0, messages: [] });
      }),
      commit: await countRoundTrips(() => commitStep(saver, held)),
      "commit with writes": await countRoundTrips(() => commitStep(saver, held, { writes: [taskWrites(held, "t")] })),
      writes: await countRoundTrips(() => saver.putWrites([{ fence: held.fence, writes: [taskWrites(held, "t")] }])),
      renewal: await countRoundTrips(() => saver.renew([{ fence: held.fence, runId }])),
      claim: await countRoundTrips(async () => {
        held.fence satisfies { epoch: number };
        const { fence } = await saver.claim(claimRequest(record));
        Object.assign(held, { fence });
      }),
      "known record": await countRoundTrips(() => saver.getRun(runId)),
      head: await countRoundTrips(() => saver.head(threadId)),
      checkpoint: await countRoundTrips(() => saver.get(threadId, "")),
      list: await countRoundTrips(() => saver.list({ threadId, limit: 50 })),
      beat: await countRoundTrips(() => saver.beat("member")),
    };
    expect(costs).toEqual({
      admission: 2,
      "admission with claim": 2,
      commit: 1,
      "commit with writes": 1,
      writes: 1,
      renewal: 1,
      claim: 1,
      "known record": 1,
      head: 1,
      checkpoint: 1,
      list: 1,
      beat: 1,
    });
    const unknown = await Promise.all([admitAndClaim(other), admitAndClaim(other)]);
    expect(await countRoundTrips(() => saver.getRun(unknown.pop()!.runId)), "reading an uncached run").toBe(2);
    expect(
      await countRoundTrips(async () => {
        const current = await requireRun(other, runId);
        await saver.updateRun(runId, adopt(current, "coordinator"));
      }),
      "updating a run",
    ).toBe(1);
  },
);

test("P36 to P39: messages and wake-ups take their expected number of round trips", async () => {
  await using fixture = await RedisFixture.open();
  await using metered = await transports.REST!(fixture);
  const { saver } = metered;
  const other = await fixture.saver();
  const countRoundTrips = async (work: () => Promise<unknown>) => {
    const before = metered.count();
    await work();
    return metered.count() - before;
  };
  const measure = async () => {
    const held = await admitAndClaim(other);
    const send = (key: string) => saver.waits.send(message(held.threadId, key));
    const idlePoll = await countRoundTrips(() => saver.waits.wake(wakeRequest()));
    const plainMessage = await countRoundTrips(() => send("a"));
    const consumingCommit = await countRoundTrips(() => consume(saver, held, [{ key: "a" }]));
    await pauseRun(other, held, { topics: ["paid"], seen: 1 });
    const wakingMessage = await countRoundTrips(() => send("b"));
    await Promise.all(Array.from({ length: 19 }, () => admitAndPause(other, { dueMs: nowMs })));
    const wakeUp = await countRoundTrips(async () => expect(await wakeRuns(saver)).toHaveLength(20));
    return { idlePoll, plainMessage, consumingCommit, wakingMessage, wakeUp };
  };
  // The first pass loads the scripts.
  await measure();
  expect(await measure()).toEqual({ idlePoll: 1, plainMessage: 1, consumingCommit: 1, wakingMessage: 3, wakeUp: 5 });
});

test("P21: pipelines the commits of 100 threads over TCP", async () => {
  await using fixture = await RedisFixture.open();
  await using network = await RedisProxy.to(fixture.url);
  const [saver, other] = [await fixture.saver({ url: network.url, timeoutMs: 60_000 }), await fixture.saver()];
  const all = await Promise.all(Array.from({ length: 100 }, () => admitAndClaim(other)));
  await Promise.all(all.map((held) => commitStep(saver, held)));
  const release = network.holdResponses();
  const results = saver.commit(all.map((held) => nextCommit(held)));
  const seqs = () => Promise.all(all.map(async ({ threadId }) => (await other.head(threadId))?.seq));
  await expect.poll(seqs, { timeout: 10_000 }).toEqual(all.map(() => 2));
  release();
  expect((await results).every((result) => result.ok)).toBe(true);
});

test("P21: commits 100 threads in one round trip over REST", async () => {
  await using fixture = await RedisFixture.open();
  await using metered = await transports.REST!(fixture);
  const other = await fixture.saver();
  const all = await Promise.all(Array.from({ length: 100 }, () => admitAndClaim(other)));
  const commit = async () => {
    const commits = all.map((held) => nextCommit(held));
    expect((await metered.saver.commit(commits)).every((result) => result.ok)).toBe(true);
    for (const [index, held] of all.entries()) advanceHead(held, commits[index]!);
  };
  await commit();
  const before = metered.count();
  await commit();
  expect(metered.count() - before).toBe(1);
});

test("P21: finishes a run with its last commit, and updates the live index afterwards", async () => {
  await using fixture = await RedisFixture.open();
  const saver = await fixture.saver();
  const held = await admitAndClaim(saver);
  await fixture.command("CONFIG", "RESETSTAT");
  await commitStep(saver, held, { writes: [taskWrites(held, "t")], finish: finishOf(held) });
  expect((await saver.getRun(held.runId))?.state.status).toBe("succeeded");
  const live = async () => Number(await fixture.command("ZCARD", `${fixture.prefix}:{index}:live`));
  await expect.poll(live, { timeout: 5_000 }).toBe(0);
});

test("lists a thread's live runs in ID order without reading its finished runs", async () => {
  await using fixture = await RedisFixture.open();
  await using metered = await transports.TCP!(fixture);
  const other = await fixture.saver();
  for (let count = 0; count < 200; count++) await commitFinalStep(other, await admitAndClaim(other, { threadId: "t" }));
  for (const runId of ["z2", "z3", "z1"]) await admitRun(other, { threadId: "t", runId });
  const live = async (more = {}) => {
    const runs = await metered.saver.listRuns({ threadId: "t", statuses: ["queued", "running"], limit: 2, ...more });
    return runs.map(({ spec }) => spec.runId);
  };
  expect(await live({ after: "z2" })).toEqual(["z3"]);
  const before = metered.count();
  expect(await live()).toEqual(["z1", "z2"]);
  expect(metered.count() - before).toBe(2);
});
