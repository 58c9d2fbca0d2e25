// P18: batches over many threads from several pools, including stale owners, duplicates and invalid entries.
import postgres from "postgres";
import { expect, test } from "vitest";
import { systemPorts } from "../../../../../src/ports.ts";
import type { Commit, WriteResult } from "../../../../../src/storage/checkpoint/saver.ts";
import {
  admitAndClaim,
  admitRun,
  advanceHead,
  claimRequest,
  commitStep,
  type HeldClaim,
  newSpec,
  nextCommit,
  taskWrites,
  toHeldClaim,
} from "../../../../../src/testing/conformance/fixtures.ts";
import { chooseSeed, isLong } from "../../../../support/seed.ts";
import { PostgresFixture } from "../fixture.ts";

const threads = 48;
const batches = isLong ? 600 : 150;

/** The mulberry32 pseudorandom number generator. */
function seeded(seed: number): () => number {
  let state = seed;
  return () => {
    state = (state + 0x6d2b79f5) | 0;
    let t = Math.imul(state ^ (state >>> 15), state | 1);
    t ^= t + Math.imul(t ^ (t >>> 7), t | 61);
    return ((t ^ (t >>> 14)) >>> 0) / 2 ** 32;
  };
}

function shuffled<T>(items: readonly T[], next: () => number): T[] {
  const rest = [...items];
  return items.map(() => rest.splice(Math.floor(next() * rest.length), 1)[0]!);
}

async function countDeadlocks(fixture: PostgresFixture): Promise<number> {
  // A backend flushes this counter only when it goes idle or exits.
  const [row] = await fixture.query("SELECT deadlocks FROM pg_stat_database WHERE datname = current_database()");
  return Number(row?.deadlocks);
}

test("P18: shuffled batches from three pools never deadlock or store a zombie's entries", async () => {
  const seed = chooseSeed();
  console.log(`replay with AGENTMATIC_TEST_SEED=${seed}`);
  const next = seeded(seed);
  await using fixture = await PostgresFixture.open();
  const savers = [
    await fixture.saver({ commitConcurrency: 2 }),
    await fixture.saver({ commitConcurrency: 2 }),
    await fixture.saver({ commitConcurrency: 2 }),
  ];
  const records = await Promise.all(Array.from({ length: threads }, () => admitRun(savers[0]!)));
  const zombies = await Promise.all(
    records.map(async (record) => toHeldClaim(await savers[0]!.claim(claimRequest(record)))),
  );
  const owners = await Promise.all(
    records.map(async (record) => toHeldClaim(await savers[0]!.claim(claimRequest(record)))),
  );
  const committedIds = new Map<string, string[]>(records.map(({ spec }) => [spec.threadId, []]));
  let sent = 0;

  /** Owns a third of the threads and is a zombie on the rest, so that all batches overlap. */
  const caller = async (saver: (typeof savers)[number], third: number) => {
    while (sent < batches) {
      sent += 1;
      const own = owners.filter((_, index) => index % savers.length === third && next() < 0.8);
      const entries = own.map((owner) => nextCommit(owner));
      const late = owners.flatMap((owner, index) =>
        index % savers.length === third ? [] : [lateCommit(zombies[index]!, owner)],
      );
      const order = shuffled([...entries, ...late], next);
      const results = await saver.commit(order);
      order.forEach((commit, at) => {
        const result = results[at]!;
        if (late.includes(commit)) expect(result).toMatchObject({ ok: false, error: { code: "FencedOut" } });
        else expect(result, result.ok ? "" : result.error.message).toEqual({ ok: true });
      });
      entries.forEach((commit, at) => {
        advanceHead(own[at]!, commit);
        committedIds.get(commit.fence.threadId)!.push(commit.checkpoint!.checkpointId);
      });
    }
  };
  await Promise.all(savers.map(caller));

  for (const [threadId, ids] of committedIds) {
    const rows = await fixture.admin.unsafe(
      `SELECT checkpoint_id FROM "${fixture.schema}".checkpoints WHERE thread_id = $1 ORDER BY seq`,
      [threadId],
    );
    expect(rows.map((row) => row.checkpoint_id)).toEqual(ids);
  }
  expect(await fixture.query("SELECT * FROM $.writes")).toEqual([]);
  for (const saver of savers) await saver.close();
  expect(await countDeadlocks(fixture)).toBe(0);
}, 60_000);

function lateCommit(zombie: HeldClaim, owner: HeldClaim): Commit {
  return { ...nextCommit({ ...zombie, head: owner.head }), writes: [taskWrites(zombie, "late")] };
}

test("P18: locks heads in ID order behind a pooler, where the planner may scan a small table", async () => {
  await using fixture = await PostgresFixture.open();
  const [a, b] = [await fixture.saver({ pooler: true }), await fixture.saver({ pooler: true })];
  const claims: HeldClaim[] = [];
  // Inserts the rows in reverse ID order.
  for (let index = 120; index > 100; index--) claims.push(await admitAndClaim(a, { threadId: `t${index}` }));
  await fixture.query("ANALYZE $.threads");
  const release = await fixture.lockHead("t110");
  const commits = a.commit(claims.map((held) => nextCommit(held)));
  await fixture.waitForBlocked(1);
  const renewals = b.renew(claims.map(({ fence, runId }) => ({ fence, runId })));
  await fixture.waitForBlocked(2);
  await release();
  expect([...(await commits), ...(await renewals)].every(({ ok }) => ok)).toBe(true);
  expect(await countDeadlocks(fixture)).toBe(0);
});

test("P18: entries that the server rejects do not fail the rest of their batch", async () => {
  await using fixture = await PostgresFixture.open();
  const saver = await fixture.saver({ commitConcurrency: 1 });
  const claims = await Promise.all(Array.from({ length: 16 }, () => admitAndClaim(saver)));
  const commits = claims.map((held, index) => {
    // Even compressed, this exceeds the 2,704-byte index entry limit, which fails the whole statement.
    if (index === 5 || index === 11) return nextCommit(held, { ns: incompressibleText(9_000) });
    if (index === 7) return nextCommit(held, { checkpointId: "nul\0" });
    return nextCommit(held);
  });
  const results = await saver.commit(commits);
  const code = (result: WriteResult | undefined) => (result?.ok ? "ok" : result?.error.code);
  expect(results.map(code)).toEqual(
    claims.map((_, index) => (index === 7 ? "InvalidArgument" : [5, 11].includes(index) ? "ResourceExhausted" : "ok")),
  );
  const rows = await fixture.query("SELECT count(*)::int AS n FROM $.checkpoints");
  expect(rows).toEqual([{ n: 13 }]);
  for (const index of [5, 7, 11]) expect(await saver.head(claims[index]!.threadId)).toBeUndefined();
});

function incompressibleText(length: number): string {
  let text = "";
  while (text.length < length) text += systemPorts.ids.next();
  return text;
}

test("P12, P18: concurrent admissions of one run ID from two pools create one run", async () => {
  await using fixture = await PostgresFixture.open();
  const savers = [await fixture.saver(), await fixture.saver()];
  const spec = newSpec();
  const elsewhere = newSpec({ runId: spec.runId, inputHash: "another" });
  const others = Array.from({ length: 40 }, () => newSpec());
  const results = await Promise.all(
    [...Array.from({ length: 20 }, () => spec), ...others, ...Array.from({ length: 20 }, () => elsewhere)].map(
      (each, at) =>
        savers[at % 2]!.admit({ spec: each, coordinator: null, whenBusy: "reject" }).then(
          ({ created, record }) => ({ hash: record.spec.inputHash, created }),
          (error: { code: string }) => ({ hash: each.inputHash, code: error.code }),
        ),
    ),
  );
  const [first, rest, second] = [results.slice(0, 20), results.slice(20, 60), results.slice(60)];
  expect(rest.every((result) => "created" in result && result.created)).toBe(true);
  const created = [...first, ...second].filter((result) => "created" in result && result.created);
  expect(created).toHaveLength(1);
  const [winners, losers] = created[0]!.hash === spec.inputHash ? [first, second] : [second, first];
  expect(winners.filter((result) => "created" in result)).toHaveLength(20);
  expect(losers.map((result) => ("code" in result ? result.code : "admitted"))).toEqual(
    Array(20).fill("AlreadyExists"),
  );
  expect(await fixture.query("SELECT count(*)::int AS n FROM $.runs")).toEqual([{ n: 41 }]);
  expect(await fixture.query("SELECT count(*)::int AS n FROM $.specs")).toEqual([{ n: 41 }]);
});

test("P12: an admission waits for a concurrent one with the same ID and returns its run", async () => {
  await using fixture = await PostgresFixture.open();
  const [a, b] = [await fixture.saver(), await fixture.saver()];
  // The trigger pauses an admission between its last write and its commit.
  await fixture.query(`CREATE FUNCTION $.hold() RETURNS trigger LANGUAGE plpgsql AS
      'BEGIN PERFORM pg_advisory_xact_lock_shared(7); RETURN NULL; END';
    CREATE TRIGGER hold AFTER INSERT ON $.specs FOR EACH ROW EXECUTE FUNCTION $.hold()`);
  const gate = await fixture.admin.reserve();
  await gate`SELECT pg_advisory_lock(7)`;
  const spec = newSpec();
  const first = a.admit({ spec, coordinator: null, whenBusy: "reject" });
  await fixture.waitForBlocked(1);
  const same = b.admit({ spec, coordinator: null, whenBusy: "reject" });
  const other = b.admit({ spec: newSpec({ runId: spec.runId }), coordinator: null, whenBusy: "reject" });
  // This call may reject before it is awaited, so it needs a handler now.
  const rejected = b
    .admit({ spec: { ...spec, threadId: "t2", inputHash: "2" }, coordinator: null, whenBusy: "reject" })
    .catch((thrown: unknown) => thrown);
  await fixture.waitForBlocked(2);
  await gate`SELECT pg_advisory_unlock(7)`;
  gate.release();
  expect(await first).toMatchObject({ created: true });
  expect(await same).toMatchObject({ created: false });
  expect(await other).toMatchObject({ created: false });
  expect(await rejected).toMatchObject({ code: "AlreadyExists" });
  expect(await fixture.query("SELECT run_id FROM $.runs")).toEqual([{ run_id: spec.runId }]);
});

test("P10, P18: batches the writes of 100 tasks that finish together", async () => {
  await using fixture = await PostgresFixture.open();
  const queries: string[] = [];
  const sql = postgres(fixture.url, { max: 4, fetch_types: false, debug: (_, query) => void queries.push(query) });
  try {
    const saver = await fixture.saver({ sql });
    const owner = await admitAndClaim(saver);
    await commitStep(saver, owner);
    const tasks = Array.from({ length: 100 }, (_, index) => `task-${String(index).padStart(3, "0")}`);
    queries.length = 0;
    const results = await Promise.all(
      tasks.map((task) => saver.putWrites([{ fence: owner.fence, writes: [taskWrites(owner, task)] }])),
    );
    expect(results.flat().every(({ ok }) => ok)).toBe(true);
    expect(queries.length).toBeLessThan(tasks.length / 4);
    expect((await saver.get(owner.threadId, ""))?.writes.map(({ taskId }) => taskId)).toEqual(tasks);
  } finally {
    await sql.end();
  }
});

test("rejects only the entries that overflow the queue, with ResourceExhausted", async () => {
  await using fixture = await PostgresFixture.open();
  const saver = await fixture.saver({ commitConcurrency: 1 });
  const owner = await admitAndClaim(saver);
  const release = await fixture.lockHead(owner.threadId);
  const maxQueued = 10_000;
  const write = { fence: owner.fence, writes: [taskWrites(owner, "task")] };
  const blocked = saver.putWrites([write]);
  await fixture.waitForBlocked(1);
  const results = saver.putWrites(Array.from({ length: maxQueued + 5 }, () => write));
  await release();
  expect(await blocked).toEqual([{ ok: true }]);
  const rejected = (await results).filter((result) => !result.ok);
  expect(rejected).toHaveLength(5);
  expect(rejected[0]).toMatchObject({ error: { code: "ResourceExhausted", retryable: true } });
});

test("applies concurrent commit calls in call order, whatever their size", async () => {
  await using fixture = await PostgresFixture.open();
  const saver = await fixture.saver();
  const held = await admitAndClaim(saver);
  const commits = Array.from({ length: 4 }, () => {
    const commit = nextCommit(held);
    advanceHead(held, commit);
    return commit;
  });
  const results = await Promise.all([
    saver.commit(commits.slice(0, 2)),
    saver.commit([commits[2]!]),
    saver.commit([commits[3]!]),
  ]);
  expect(results.flat()).toEqual(commits.map(() => ({ ok: true })));
});
