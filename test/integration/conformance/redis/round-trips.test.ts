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
import { RestProxy } from "../../../support/redis-rest.ts";
import { Network, Stage } from "./fixture.ts";

interface Way extends AsyncDisposable {
  readonly saver: RedisSaver;
  readonly count: () => number;
}

const ways: Readonly<Record<string, (stage: Stage) => Promise<Way>>> = {
  async TCP(stage) {
    const network = await Network.to(stage.url);
    const saver = await stage.saver({ url: network.url });
    return { saver, count: () => network.turns, [Symbol.asyncDispose]: () => network[Symbol.asyncDispose]() };
  },
  async REST(stage) {
    const proxy = await RestProxy.start(stage.url);
    const saver = await stage.saver({ url: proxy.url, token: proxy.token });
    return { saver, count: () => proxy.requests, [Symbol.asyncDispose]: () => proxy[Symbol.asyncDispose]() };
  },
};

test.each(Object.entries(ways))("P21: each operation takes its expected number of round trips over %s", async (_, open) => {
  await using stage = await Stage.open();
  await using way = await open(stage);
  const { saver } = way;
  /** Measures the second call, since the first one connects and loads scripts. */
  const turnsOf = async (work: () => Promise<unknown>) => {
    await work();
    const before = way.count();
    await work();
    return way.count() - before;
  };
  const other = await stage.saver();
  const holding = await admitAndClaim(other);
  const { runId, threadId } = holding;
  const record = await requireRun(other, runId);
  const costs = {
    admission: await turnsOf(() => admitRun(saver)),
    "admission with claim": await turnsOf(async () => {
      const claimer = { owner: "worker", nonce: freshId("nonce") };
      const { claim } = await saver.admit({ spec: newSpec(), coordinator: null, whenBusy: "enqueue", claimer });
      expect(claim?.fence.nonce).toBe(claimer.nonce);
    }),
    commit: await turnsOf(() => commitStep(saver, holding)),
    "commit with writes": await turnsOf(() => commitStep(saver, holding, { writes: [taskWrites(holding, "t")] })),
    writes: await turnsOf(() => saver.putWrites([{ fence: holding.fence, writes: [taskWrites(holding, "t")] }])),
    renewal: await turnsOf(() => saver.renew([{ fence: holding.fence, runId }])),
    claim: await turnsOf(async () => {
      holding.fence satisfies { epoch: number };
      const { fence } = await saver.claim(claimRequest(record));
      Object.assign(holding, { fence });
    }),
    "known record": await turnsOf(() => saver.getRun(runId)),
    head: await turnsOf(() => saver.head(threadId)),
    checkpoint: await turnsOf(() => saver.get(threadId, "")),
    list: await turnsOf(() => saver.list({ threadId, limit: 50 })),
    beat: await turnsOf(() => saver.beat("member")),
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
  expect(await turnsOf(() => saver.getRun(unknown.pop()!.runId)), "reading an uncached run").toBe(2);
  expect(
    await turnsOf(async () => {
      const current = await requireRun(other, runId);
      await saver.updateRun(runId, adopt(current, "coordinator"));
    }),
    "updating a run",
  ).toBe(1);
});

test("P21: pipelines the commits of 100 threads over TCP", async () => {
  await using stage = await Stage.open();
  await using network = await Network.to(stage.url);
  const [saver, other] = [await stage.saver({ url: network.url, timeoutMs: 60_000 }), await stage.saver()];
  const all = await Promise.all(Array.from({ length: 100 }, () => admitAndClaim(other)));
  await Promise.all(all.map((holding) => commitStep(saver, holding)));
  const release = network.holdAnswers();
  const answers = saver.commit(all.map((holding) => nextCommit(holding)));
  const seqs = () => Promise.all(all.map(async ({ threadId }) => (await other.head(threadId))?.seq));
  await expect.poll(seqs, { timeout: 10_000 }).toEqual(all.map(() => 2));
  release();
  expect((await answers).every((result) => result.ok)).toBe(true);
});

test("P21: commits 100 threads in one round trip over REST", async () => {
  await using stage = await Stage.open();
  await using way = await ways.REST!(stage);
  const other = await stage.saver();
  const all = await Promise.all(Array.from({ length: 100 }, () => admitAndClaim(other)));
  const commit = async () => {
    const commits = all.map((holding) => nextCommit(holding));
    expect((await way.saver.commit(commits)).every((result) => result.ok)).toBe(true);
    for (const [index, holding] of all.entries()) advanceHead(holding, commits[index]!);
  };
  await commit();
  const before = way.count();
  await commit();
  expect(way.count() - before).toBe(1);
});

test("P21: finishes a run with its last commit, and updates the live index afterwards", async () => {
  await using stage = await Stage.open();
  const saver = await stage.saver();
  const holding = await admitAndClaim(saver);
  await stage.ask("CONFIG", "RESETSTAT");
  await commitStep(saver, holding, { writes: [taskWrites(holding, "t")], finish: finishOf(holding) });
  expect((await saver.getRun(holding.runId))?.state.status).toBe("succeeded");
  const live = async () => Number(await stage.ask("ZCARD", `${stage.prefix}:{index}:live`));
  await expect.poll(live, { timeout: 5_000 }).toBe(0);
});

test("lists a thread's live runs in ID order without reading its finished runs", async () => {
  await using stage = await Stage.open();
  await using way = await ways.TCP!(stage);
  const other = await stage.saver();
  for (let count = 0; count < 200; count++) await commitFinalStep(other, await admitAndClaim(other, { threadId: "t" }));
  for (const runId of ["z2", "z3", "z1"]) await admitRun(other, { threadId: "t", runId });
  const live = async (more = {}) => {
    const runs = await way.saver.listRuns({ threadId: "t", statuses: ["queued", "running"], limit: 2, ...more });
    return runs.map(({ spec }) => spec.runId);
  };
  expect(await live({ after: "z2" })).toEqual(["z3"]);
  const before = way.count();
  expect(await live()).toEqual(["z1", "z2"]);
  expect(way.count() - before).toBe(2);
});
