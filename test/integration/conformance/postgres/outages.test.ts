// P7: every acknowledged write is stored exactly once despite lost responses, dropped connections and crashes.
import { expect, test } from "vitest";
import { Annotation, START, StateGraph } from "../../../../src/mod.ts";
import {
  admitRun,
  advanceHead,
  claimRequest,
  finishOf,
  nextCommit,
  requireRun,
  taskWrites,
  toHeldClaim,
} from "../../../../src/testing/conformance/fixtures.ts";
import { isLong } from "../../../support/seed.ts";
import { expectExactlyOnce, lines, work } from "./commit-workload.ts";
import { Network, OwnServer, Stage } from "./fixture.ts";

test("P7: stores and acknowledges commits once when responses are lost", async () => {
  await using stage = await Stage.open();
  await using network = await Network.to(stage.url);
  const saver = await stage.saver({ url: network.url });
  const all = await lines(saver, 8);
  let pieces = 0;
  let lost = 0;
  network.onAnswer = () => {
    pieces += 1;
    if (pieces % 6 !== 0) return true;
    lost += 1;
    return false;
  };
  await Promise.all(all.map((line) => work(saver, line, () => line.acknowledged.length < 30)));
  network.onAnswer = () => true;
  expect(lost).toBeGreaterThan(2);
  await expectExactlyOnce(stage, all);
});

test("P7, P9: admissions, claims, cancellations and final commits survive a lost response", async () => {
  await using stage = await Stage.open();
  await using network = await Network.to(stage.url);
  const saver = await stage.saver({ url: network.url });
  await saver.getRun("warm-up");
  /** Drops the call's first response. */
  const losing = async <T>(call: () => Promise<T>): Promise<T> => {
    let once = false;
    network.onAnswer = () => {
      const lose = !once;
      once = true;
      return !lose;
    };
    const answer = await call();
    expect(once).toBe(true);
    network.onAnswer = () => true;
    return answer;
  };
  for (let round = 0; round < (isLong ? 5 : 2); round++) {
    const record = await losing(() => admitRun(saver, {}, "reject"));
    const claim = await losing(() => saver.claim(claimRequest(record)));
    expect(claim.fence.epoch).toBe(1);
    expect(claim.record.state.revision).toBe(2);
    const holding = toHeldClaim(claim);
    const writing = { fence: claim.fence, writes: [taskWrites(holding, "task")] };
    expect(await losing(() => saver.putWrites([writing]))).toEqual([{ ok: true }]);
    const behind = await losing(() => admitRun(saver, { threadId: holding.threadId }));
    const cancelled = { ...behind.state, status: "cancelled" as const, revision: 2, outcome: { checkpointId: null } };
    expect((await losing(() => saver.updateRun(behind.spec.runId, cancelled))).state).toEqual(cancelled);
    const last = nextCommit(holding, { finish: finishOf(holding) });
    expect(await losing(() => saver.commit([last]))).toEqual([{ ok: true }]);
    expect((await requireRun(saver, holding.runId)).state).toMatchObject({ status: "succeeded", revision: 3 });
    await losing(() => saver.deleteThread(holding.threadId));
    expect(await saver.head(holding.threadId)).toBeUndefined();
  }
});

test("P7: stores commits once when the server terminates connections", async () => {
  await using stage = await Stage.open();
  const saver = await stage.saver();
  const all = await lines(saver, 12);
  let kills = 0;
  const working = Promise.all(all.map((line) => work(saver, line, () => kills < 25)));
  while (kills < 25) {
    const rows = await stage.admin`SELECT pg_terminate_backend(pid) FROM pg_stat_activity
      WHERE application_name = 'agentmatic' AND datname = current_database() AND state = 'active' LIMIT 2`;
    kills += rows.length;
  }
  await working;
  const steps = all.reduce((sum, { acknowledged }) => sum + acknowledged.length, 0);
  expect(steps).toBeGreaterThan(12);
  await expectExactlyOnce(stage, all);
});

test("a run survives a brief authentication failure during password rotation", async () => {
  await using stage = await Stage.open();
  await stage.saver();
  const role = `worker_${stage.schema}`;
  await stage.rows(`CREATE ROLE ${role} SUPERUSER LOGIN PASSWORD 'known'`);
  const url = Object.assign(new URL(stage.url), { username: role, password: "known" }).href;
  const checkpointer = await stage.saver({ url });
  const commit = checkpointer.commit.bind(checkpointer);
  const refusals: string[] = [];
  checkpointer.commit = async (commits) => {
    const results = await commit(commits);
    for (const result of results) if (!result.ok) refusals.push(result.error.code);
    if (refusals.length > 0) await stage.rows(`ALTER ROLE ${role} PASSWORD 'known'`);
    return results;
  };
  const graph = new StateGraph({ n: Annotation<number>() })
    .addNode("add", async ({ n }) => {
      await stage.rows(`ALTER ROLE ${role} PASSWORD 'other'`);
      await stage.rows(`SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE usename = '${role}'`);
      return { n: n + 1 };
    })
    .addEdge(START, "add")
    .compile({ name: "rotated", checkpointer });
  expect(await graph.invoke({ n: 1 }, { threadId: "t" })).toEqual({ n: 2 });
  expect(refusals).toEqual(["Unauthenticated"]);
  await checkpointer.close();
  await stage.rows(`DROP ROLE ${role}`);
});

test("P7: retries through a short outage, and reports a long one as Unavailable without leaking the password", async () => {
  await using stage = await Stage.open();
  await using network = await Network.to(stage.url);
  const saver = await stage.saver({ url: network.url });
  const all = await lines(saver, 4);
  const listen = await network.refuse();
  const commits = all.map(({ holding }) => nextCommit(holding));
  const committing = saver.commit(commits);
  await listen();
  expect(await committing).toEqual(commits.map(() => ({ ok: true })));
  commits.forEach((commit, index) => {
    advanceHead(all[index]!.holding, commit);
    all[index]!.acknowledged.push({ ...commit, writes: [] });
  });
  const listenAgain = await network.refuse();
  const [[result]] = await Promise.all([
    saver.commit([nextCommit(all[0]!.holding)]),
    expect(saver.identity()).rejects.toMatchObject({ code: "Unavailable" }),
  ]);
  expect(result).toMatchObject({ ok: false, error: { code: "Unavailable", retryable: true } });
  const { password } = new URL(network.url);
  if (password) expect(JSON.stringify(result) + String(!result?.ok && result?.error.stack)).not.toContain(password);
  await listenAgain();
  await saver.identity();
  const rows = await stage.rows("SELECT count(*)::int AS n FROM $.checkpoints");
  expect(rows).toEqual([{ n: 4 }]);
});

test("P7: commits continue on new connections after the server stops responding", async () => {
  await using stage = await Stage.open();
  await using network = await Network.to(stage.url);
  const saver = await stage.saver({ url: network.url, statementTimeoutMs: 200 });
  const all = await lines(saver, 4);
  await Promise.all(all.map((line) => work(saver, line, () => line.acknowledged.length < 5)));
  network.silence();
  await Promise.all(all.map((line) => work(saver, line, () => line.acknowledged.length < 10)));
  await expectExactlyOnce(stage, all);
});

test("P7: loses no acknowledged commit when the server crashes or restarts under load", async () => {
  await using server = await OwnServer.start();
  await using stage = await Stage.open(server.url);
  const saver = await stage.saver();
  const all = await lines(saver, 12);
  let stop = false;
  const working = Promise.all(all.map((line) => work(saver, line, () => !stop)));
  const count = () => all.reduce((sum, { acknowledged }) => sum + acknowledged.length, 0);
  for (const signal of ["SIGQUIT", "SIGINT"] as const) {
    const before = count();
    await expect.poll(count, { timeout: 10_000 }).toBeGreaterThan(before + 100);
    await server.stop(signal);
    server.startAgain();
    const after = count();
    await expect.poll(count, { timeout: 20_000 }).toBeGreaterThan(after + 100);
  }
  stop = true;
  await working;
  await expectExactlyOnce(stage, all);
}, 90_000);
