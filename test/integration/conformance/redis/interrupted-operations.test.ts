// P12, P21: admissions and prunes take several requests. An interruption between them must lose nothing and expose no
// partial state, and any leftovers must be cleaned up.
import { expect, test } from "vitest";
import { evict, mark, reserve } from "../../../../adapters/redis/lua/indexes.ts";
import type { RedisSaver } from "../../../../adapters/redis/mod.ts";
import { systemPorts } from "../../../../src/ports.ts";
import {
  admitAndClaim,
  admitRun,
  advanceHead,
  bytes,
  claimRequest,
  commitFinalStep,
  commitStep,
  endState,
  freshId,
  type HeldClaim,
  maxPageSize,
  newSpec,
  nextCommit,
  requireRun,
  toHeldClaim,
} from "../../../../src/testing/conformance/fixtures.ts";
import { RestProxy } from "../../../support/redis/redis-rest.ts";
import { RedisFixture } from "./fixture.ts";

const indexNames = ["runs", "live", "open", "threads", "touched", "inline", "relisted", "due", "hints"];
const indexKeys = (fixture: RedisFixture) => indexNames.map((name) => `${fixture.prefix}:{index}:${name}`);

/** Simulates a process that crashes between reserving the index entry and writing the run. */
async function interruptAdmission(fixture: RedisFixture, runId: string, threadId: string): Promise<void> {
  const args = [runId, threadId, freshId("token"), "1", ""];
  await fixture.command("EVAL", reserve, String(indexNames.length), ...indexKeys(fixture), ...args);
}

async function entries(fixture: RedisFixture, name: "runs" | "live" | "threads"): Promise<unknown> {
  return fixture.command("ZRANGE", `${fixture.prefix}:{index}:${name}`, "0", "-1");
}

/** Backdates all open reservations by two hours. */
async function backdateReservations(fixture: RedisFixture): Promise<void> {
  const key = `${fixture.prefix}:{index}:open`;
  const flat = (await fixture.command("HGETALL", key)) as string[];
  for (let at = 0; at < flat.length; at += 2) {
    const since = Number.parseInt(flat[at + 1]!, 10) - 7_200;
    await fixture.command("HSET", key, flat[at]!, flat[at + 1]!.replace(/^\d+/, String(since)));
  }
}

test("P12: an interrupted admission is invisible, and a retry completes it", async () => {
  await using fixture = await RedisFixture.open();
  const saver = await fixture.saver();
  await interruptAdmission(fixture, "run", "thread");
  expect(await saver.getRun("run")).toBeUndefined();
  expect(await saver.listRuns({ limit: 10 })).toEqual([]);
  expect(await saver.listRuns({ statuses: ["queued"], limit: 10 })).toEqual([]);
  expect(await saver.threads({ limit: 10 })).toEqual([]);
  expect(await saver.expire({ beforeMs: 2, limit: 10 })).toEqual([]);
  const record = await admitRun(saver, { runId: "run", threadId: "thread" }, "reject");
  expect(await (await fixture.saver()).getRun("run")).toEqual(record);
  expect(await saver.listRuns({ statuses: ["queued"], limit: 10 })).toEqual([record]);
  await commitFinalStep(saver, toHeldClaim(await saver.claim(claimRequest(record))));
  expect(await saver.threads({ limit: 10 })).toEqual(["thread"]);
});

test("P12: removes an interrupted admission's reservation only after an hour", async () => {
  await using fixture = await RedisFixture.open();
  const saver = await fixture.saver();
  await interruptAdmission(fixture, "lost", "thread");
  await saver.listRuns({ limit: 10 });
  expect(await entries(fixture, "live")).toEqual(["lost\0thread"]);
  await backdateReservations(fixture);
  await saver.listRuns({ limit: 10 });
  expect([await entries(fixture, "live"), await entries(fixture, "runs")]).toEqual([[], []]);
  const record = await admitRun(saver, { runId: "lost" });
  expect(await saver.getRun("lost")).toEqual(record);
  await backdateReservations(fixture);
  expect(await saver.listRuns({ statuses: ["queued"], limit: 10 })).toEqual([record]);
});

test.each([1, 60])("P12: %i interrupted admissions block neither their run ID nor their thread", async (count) => {
  await using fixture = await RedisFixture.open();
  const saver = await fixture.saver();
  for (let made = 0; made < count; made++) await interruptAdmission(fixture, "run", "first");
  await admitRun(saver, { runId: "run", threadId: "second" });
  expect([await entries(fixture, "live"), await entries(fixture, "runs")]).toEqual([["run\0second"], ["run\0second"]]);
  expect([await saver.head("first"), await saver.threads({ limit: 10 })]).toEqual([undefined, []]);
  await commitFinalStep(saver, await admitAndClaim(saver, { threadId: "first" }));
});

test("P12: a mark that arrives twice evicts no entry that was reserved in between", async () => {
  await using fixture = await RedisFixture.open();
  const evaluate = (script: string, ...args: string[]) =>
    fixture.command("EVAL", script, String(indexNames.length), ...indexKeys(fixture), "thread", ...args);
  const markBy = (id: string) => evaluate(mark, "bar", "", id, "run") as Promise<string[]>;
  await interruptAdmission(fixture, "run", "thread");
  const marked = await markBy("rival");
  expect(await markBy("another")).toEqual(marked);
  await interruptAdmission(fixture, "run", "thread");
  await markBy("rival");
  await evaluate(evict, ...marked);
  expect(await entries(fixture, "runs")).toEqual(["run\0thread"]);
});

test("deleting a thread clears the index even if that takes several scripts", async () => {
  await using fixture = await RedisFixture.open();
  const saver = await fixture.saver();
  const records = await Promise.all(Array.from({ length: 1_100 }, () => admitRun(saver, { threadId: "many" })));
  await Promise.all(records.map((run) => saver.updateRun(run.spec.runId, endState(run, "cancelled"))));
  await expect.poll(() => entries(fixture, "live")).toEqual([]);
  await saver.deleteThread("many");
  expect(await fixture.command("EXISTS", ...indexKeys(fixture))).toBe(0);
});

test("P12: a rejected admission removes its index entry unless a duplicate created the run", async () => {
  await using fixture = await RedisFixture.open();
  const [a, b] = [await fixture.saver(), await fixture.saver()];
  const first = await admitAndClaim(a, { threadId: "busy" });
  const spec = newSpec({ runId: "wanted", threadId: "busy" });
  await expect(a.admit({ spec, coordinator: null, whenBusy: "reject" })).rejects.toMatchObject({ code: "ThreadBusy" });
  expect(await entries(fixture, "runs")).toEqual([`${first.runId}\0busy`]);
  const other = await admitRun(a, { runId: "wanted", threadId: "free" });
  expect((await b.getRun("wanted"))?.spec.threadId).toBe("free");
  await b.updateRun("wanted", endState(other, "cancelled"));
  for (let round = 0; round < 20; round++) {
    const [runId, threadId] = [`race-${round}`, `thread-${round}`];
    await admitAndClaim(a, { threadId });
    const run = newSpec({ runId, threadId, inputHash: "same" });
    const results = await Promise.allSettled([
      a.admit({ spec: run, coordinator: null, whenBusy: "reject" }),
      b.admit({ spec: run, coordinator: null, whenBusy: "enqueue" }),
      a.admit({ spec: run, coordinator: null, whenBusy: "reject" }),
    ]);
    expect(results[1]!.status).toBe("fulfilled");
    expect((await (await fixture.saver()).getRun(runId))?.spec.threadId).toBe(threadId);
  }
});

test("P9, P12: listing runs removes stale entries from the live index", async () => {
  await using fixture = await RedisFixture.open();
  const saver = await fixture.saver();
  const ended = await admitAndClaim(saver);
  await commitFinalStep(saver, ended);
  const live = `${fixture.prefix}:{index}:live`;
  await expect.poll(() => fixture.command("ZCARD", live)).toBe(0);
  await fixture.command("ZADD", live, "0", `${ended.runId}\0${ended.threadId}`);
  expect(await saver.listRuns({ statuses: ["queued", "running"], limit: 10 })).toEqual([]);
  await expect.poll(() => fixture.command("ZCARD", live)).toBe(0);
  expect((await requireRun(saver, ended.runId)).state.status).toBe("succeeded");
});

/** Speeds up timeouts and backoff, so that retries run out quickly. */
const fastTimerPorts = {
  ...systemPorts,
  timers: { after: (delayMs: number, run: () => void) => systemPorts.timers.after(delayMs / 40, run) },
};

test("P21: a prune interrupted after any request leaves a consistent history and can be retried", async () => {
  let interruptedAt = 0;
  for (let requests = 0; ; requests++) {
    await using fixture = await RedisFixture.open();
    const direct = await fixture.saver();
    const held = await seedHistory(direct);
    await using proxy = await RestProxy.start(fixture.url);
    const proxied = await fixture.saver({ url: proxy.url, token: proxy.token, ports: { ...fastTimerPorts } });
    await proxied.head(held.threadId);
    let left = requests;
    proxy.onRequest = () => left-- > 0;
    const outcome = await proxied.prune({ threadId: held.threadId, keepLast: 2 }).then(
      () => "done",
      (thrown: { code: string }) => thrown.code,
    );
    const remaining = await listIntactCheckpoints(direct, held.threadId);
    expect(remaining.slice(0, 2)).toEqual(["c30", "c29"]);
    expect([2, 30]).toContain(remaining.length);
    await direct.prune({ threadId: held.threadId, keepLast: 2 });
    expect(await listIntactCheckpoints(direct, held.threadId)).toEqual(["c30", "c29"]);
    const rows = await direct.commits({ threadId: held.threadId, afterSeq: 0, limit: maxPageSize });
    expect(rows.filter(({ hollow }) => hollow).map(({ checkpoint }) => Object.keys(checkpoint.values))).toEqual([
      ["first"],
    ]);
    if (outcome === "done") break;
    expect(outcome).toBe("Unavailable");
    interruptedAt = requests;
  }
  expect(interruptedAt).toBeGreaterThan(3);
}, 60_000);

/** Writes 30 commits that all reference a value of the first. */
async function seedHistory(saver: RedisSaver): Promise<HeldClaim> {
  const held = await admitAndClaim(saver);
  for (let step = 1; step <= 30; step++) {
    const values = {
      count: bytes(String(step)),
      ...(step === 1 ? { first: bytes("first"), gone: bytes("gone") } : {}),
    };
    const commit = nextCommit(held, { checkpointId: `c${step}`, values });
    if (step > 1) delete (commit.checkpoint!.versions as Record<string, number>).gone;
    expect(await saver.commit([commit])).toEqual([{ ok: true }]);
    advanceHead(held, commit);
  }
  const record = await requireRun(saver, held.runId);
  await saver.updateRun(held.runId, endState(record, "failed"));
  return held;
}

/** Asserts that every checkpoint has all its values, and returns their IDs, newest first. */
async function listIntactCheckpoints(saver: RedisSaver, threadId: string): Promise<string[]> {
  const found = await saver.list({ threadId, limit: maxPageSize });
  for (const { checkpoint } of found) {
    expect(Object.keys(checkpoint.values).sort()).toEqual(Object.keys(checkpoint.versions).sort());
    expect(checkpoint.values.first).toEqual(bytes("first"));
  }
  return found.map(({ checkpoint }) => checkpoint.checkpointId);
}

test("a thread stays indexed when its deletion races with an admission", async () => {
  await using fixture = await RedisFixture.open();
  const [a, b] = [await fixture.saver(), await fixture.saver()];
  for (let round = 0; round < 20; round++) {
    const old = await admitAndClaim(a);
    await commitFinalStep(a, old);
    const { threadId } = old;
    const [record] = await Promise.all([admitRun(b, { threadId }), a.deleteThread(threadId).catch(() => {})]);
    const held = toHeldClaim(await b.claim(claimRequest(record)));
    await commitStep(b, { ...held, versions: {} });
    expect(await entries(fixture, "threads")).toContain(threadId);
  }
});

test("P12: an admission whose reservation keeps expiring fails, and a retry finds its run", async () => {
  await using fixture = await RedisFixture.open();
  let [nowMs, stepMs] = [0, 0];
  const monotonicMs = () => {
    nowMs += stepMs;
    return nowMs;
  };
  const saver = await fixture.saver({ ports: { ...systemPorts, clock: { ...systemPorts.clock, monotonicMs } } });
  const admission = { spec: newSpec(), coordinator: null, whenBusy: "reject" } as const;
  stepMs = 61_000;
  await expect(saver.admit(admission)).rejects.toMatchObject({ code: "Unavailable" });
  stepMs = 0;
  const { record, created } = await saver.admit(admission);
  expect([created, await saver.listRuns({ statuses: ["queued"], limit: 10 })]).toEqual([false, [record]]);
});
