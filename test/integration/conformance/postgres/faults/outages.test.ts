// P7: every acknowledged write is stored exactly once despite lost responses, dropped connections and crashes.
import { expect, test } from "vitest";
import { Annotation, START, StateGraph } from "../../../../../src/mod.ts";
import {
  admitRun,
  advanceHead,
  claimRequest,
  finishOf,
  nextCommit,
  requireRun,
  taskWrites,
  toHeldClaim,
} from "../../../../../src/testing/conformance/fixtures.ts";
import { isLong } from "../../../../support/seed.ts";
import { commitWhile, createWriters, expectExactlyOnce } from "../commit-workload.ts";
import { PostgresFixture, PostgresProxy, RestartableServer } from "../fixture.ts";

test("P7: stores and acknowledges commits once when responses are lost", async () => {
  await using fixture = await PostgresFixture.open();
  await using network = await PostgresProxy.to(fixture.url);
  const saver = await fixture.saver({ url: network.url });
  const writers = await createWriters(saver, 8);
  let responses = 0;
  let lost = 0;
  network.onResponse = () => {
    responses += 1;
    if (responses % 6 !== 0) return true;
    lost += 1;
    return false;
  };
  await Promise.all(writers.map((writer) => commitWhile(saver, writer, () => writer.acknowledged.length < 30)));
  network.onResponse = () => true;
  expect(lost).toBeGreaterThan(2);
  await expectExactlyOnce(fixture, writers);
});

test("P7, P9: admissions, claims, cancellations and final commits survive a lost response", async () => {
  await using fixture = await PostgresFixture.open();
  await using network = await PostgresProxy.to(fixture.url);
  const saver = await fixture.saver({ url: network.url });
  await saver.getRun("warm-up");
  /** Drops the call's first response. */
  const withLostResponse = async <T>(call: () => Promise<T>): Promise<T> => {
    let once = false;
    network.onResponse = () => {
      const lose = !once;
      once = true;
      return !lose;
    };
    const result = await call();
    expect(once).toBe(true);
    network.onResponse = () => true;
    return result;
  };
  for (let round = 0; round < (isLong ? 5 : 2); round++) {
    const record = await withLostResponse(() => admitRun(saver, {}, "reject"));
    const claim = await withLostResponse(() => saver.claim(claimRequest(record)));
    expect(claim.fence.epoch).toBe(1);
    expect(claim.record.state.revision).toBe(2);
    const held = toHeldClaim(claim);
    const writing = { fence: claim.fence, writes: [taskWrites(held, "task")] };
    expect(await withLostResponse(() => saver.putWrites([writing]))).toEqual([{ ok: true }]);
    const queued = await withLostResponse(() => admitRun(saver, { threadId: held.threadId }));
    const cancelled = { ...queued.state, status: "cancelled" as const, revision: 2, outcome: { checkpointId: null } };
    expect((await withLostResponse(() => saver.updateRun(queued.spec.runId, cancelled))).state).toEqual(cancelled);
    const last = nextCommit(held, { finish: finishOf(held) });
    expect(await withLostResponse(() => saver.commit([last]))).toEqual([{ ok: true }]);
    expect((await requireRun(saver, held.runId)).state).toMatchObject({ status: "succeeded", revision: 3 });
    await withLostResponse(() => saver.deleteThread(held.threadId));
    expect(await saver.head(held.threadId)).toBeUndefined();
  }
});

test("P7: stores commits once when the server terminates connections", async () => {
  await using fixture = await PostgresFixture.open();
  const saver = await fixture.saver();
  const writers = await createWriters(saver, 12);
  let kills = 0;
  const working = Promise.all(writers.map((writer) => commitWhile(saver, writer, () => kills < 25)));
  while (kills < 25) {
    const rows = await fixture.admin`SELECT pg_terminate_backend(pid) FROM pg_stat_activity
      WHERE application_name = 'agentmatic' AND datname = current_database() AND state = 'active' LIMIT 2`;
    kills += rows.length;
  }
  await working;
  const steps = writers.reduce((sum, { acknowledged }) => sum + acknowledged.length, 0);
  expect(steps).toBeGreaterThan(12);
  await expectExactlyOnce(fixture, writers);
});

test("a run survives a brief authentication failure during password rotation", async () => {
  await using fixture = await PostgresFixture.open();
  await fixture.saver();
  const role = `worker_${fixture.schema}`;
  await fixture.query(`CREATE ROLE ${role} SUPERUSER LOGIN PASSWORD 'known'`);
  const url = Object.assign(new URL(fixture.url), { username: role, password: "known" }).href;
  const checkpointer = await fixture.saver({ url });
  const commit = checkpointer.commit.bind(checkpointer);
  const errorCodes: string[] = [];
  checkpointer.commit = async (commits) => {
    const results = await commit(commits);
    for (const result of results) if (!result.ok) errorCodes.push(result.error.code);
    if (errorCodes.length > 0) await fixture.query(`ALTER ROLE ${role} PASSWORD 'known'`);
    return results;
  };
  const graph = new StateGraph({ n: Annotation<number>() })
    .addNode("add", async ({ n }) => {
      await fixture.query(`ALTER ROLE ${role} PASSWORD 'other'`);
      await fixture.query(`SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE usename = '${role}'`);
      return { n: n + 1 };
    })
    .addEdge(START, "add")
    .compile({ name: "rotated", checkpointer });
  expect(await graph.invoke({ n: 1 }, { threadId: "t" })).toEqual({ n: 2 });
  expect(errorCodes).toEqual(["Unauthenticated"]);
  await checkpointer.close();
  await fixture.query(`DROP ROLE ${role}`);
});

test("P7: retries through a short outage, and reports a long one as Unavailable without leaking the password", async () => {
  await using fixture = await PostgresFixture.open();
  await using network = await PostgresProxy.to(fixture.url);
  const saver = await fixture.saver({ url: network.url });
  const writers = await createWriters(saver, 4);
  const listen = await network.refuse();
  const commits = writers.map(({ held }) => nextCommit(held));
  const committing = saver.commit(commits);
  await listen();
  expect(await committing).toEqual(commits.map(() => ({ ok: true })));
  commits.forEach((commit, index) => {
    advanceHead(writers[index]!.held, commit);
    writers[index]!.acknowledged.push({ ...commit, writes: [] });
  });
  const listenAgain = await network.refuse();
  const [[result]] = await Promise.all([
    saver.commit([nextCommit(writers[0]!.held)]),
    expect(saver.identity()).rejects.toMatchObject({ code: "Unavailable" }),
  ]);
  expect(result).toMatchObject({ ok: false, error: { code: "Unavailable", retryable: true } });
  const { password } = new URL(network.url);
  if (password) expect(JSON.stringify(result) + String(!result?.ok && result?.error.stack)).not.toContain(password);
  await listenAgain();
  await saver.identity();
  const rows = await fixture.query("SELECT count(*)::int AS n FROM $.checkpoints");
  expect(rows).toEqual([{ n: 4 }]);
});

test("P7: commits continue on new connections after the server stops responding", async () => {
  await using fixture = await PostgresFixture.open();
  await using network = await PostgresProxy.to(fixture.url);
  const saver = await fixture.saver({ url: network.url, statementTimeoutMs: 200 });
  const writers = await createWriters(saver, 4);
  await Promise.all(writers.map((writer) => commitWhile(saver, writer, () => writer.acknowledged.length < 5)));
  network.silence();
  await Promise.all(writers.map((writer) => commitWhile(saver, writer, () => writer.acknowledged.length < 10)));
  await expectExactlyOnce(fixture, writers);
});

test("P7: loses no acknowledged commit when the server crashes or restarts under load", async () => {
  await using server = await RestartableServer.start();
  await using fixture = await PostgresFixture.open(server.url);
  const saver = await fixture.saver();
  const writers = await createWriters(saver, 12);
  let stop = false;
  const working = Promise.all(writers.map((writer) => commitWhile(saver, writer, () => !stop)));
  const count = () => writers.reduce((sum, { acknowledged }) => sum + acknowledged.length, 0);
  for (const signal of ["SIGQUIT", "SIGINT"] as const) {
    const before = count();
    await expect.poll(count, { timeout: 10_000 }).toBeGreaterThan(before + 100);
    await server.stop(signal);
    server.restart();
    const after = count();
    await expect.poll(count, { timeout: 20_000 }).toBeGreaterThan(after + 100);
  }
  stop = true;
  await working;
  await expectExactlyOnce(fixture, writers);
}, 90_000);
