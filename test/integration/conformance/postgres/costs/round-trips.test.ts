/** P19 on the wire: each operation takes one round trip, and every session has server-side timeouts. */
import { afterEach, beforeEach, expect, test } from "vitest";
import type { PostgresSaver } from "../../../../../adapters/postgres/mod.ts";
import { adopt } from "../../../../../src/run/lifecycle/state-transitions.ts";
import type { RunState } from "../../../../../src/run/run-record.ts";
import {
  admitAndClaim,
  advanceHead,
  claimRequest,
  commitStep,
  finishOf,
  nextCommit,
  requireRun,
  taskWrites,
} from "../../../../../src/testing/conformance/fixtures.ts";
import { PostgresFixture } from "../fixture.ts";
import { TrafficMeter } from "../traffic-meter.ts";

const heartbeatLimitMs = 3000;

let fixture: PostgresFixture;
let meter: TrafficMeter;
/** Uses a single connection, so that the meter's count is exact. */
let saver: PostgresSaver;

beforeEach(async () => {
  fixture = await PostgresFixture.open();
  meter = await TrafficMeter.at(fixture.url);
  saver = await fixture.saver({ url: meter.url, connections: 1 });
});

afterEach(async () => {
  await fixture[Symbol.asyncDispose]();
  await meter[Symbol.asyncDispose]();
});

/** Measures the second call, since the first needs an extra round trip to prepare its statement. */
async function countRoundTrips(work: () => Promise<unknown>): Promise<number> {
  await work();
  const before = meter.roundTrips;
  await work();
  return meter.roundTrips - before;
}

test("P19: a commit takes one round trip, even if it has writes and finishes the run", async () => {
  const held = await admitAndClaim(saver);
  expect(await countRoundTrips(() => commitStep(saver, held))).toBe(1);
  expect(await countRoundTrips(() => commitStep(saver, held, { writes: [taskWrites(held, "t")] }))).toBe(1);
  const ending = [await admitAndClaim(saver), await admitAndClaim(saver)];
  const end = () => {
    const owner = ending.pop()!;
    return commitStep(saver, owner, { writes: [taskWrites(owner, "t")], finish: finishOf(owner) });
  };
  expect(await countRoundTrips(end)).toBe(1);
});

test("P18, P19: a batch of commits, writes or renewals for 100 threads takes one round trip", async () => {
  const other = await fixture.saver();
  const all = await Promise.all(Array.from({ length: 100 }, () => admitAndClaim(other)));
  const commit = async () => {
    const commits = all.map((held) => nextCommit(held));
    expect((await saver.commit(commits)).every((result) => result.ok)).toBe(true);
    for (const [index, held] of all.entries()) advanceHead(held, commits[index]!);
  };
  const write = () => saver.putWrites(all.map((owner) => ({ fence: owner.fence, writes: [taskWrites(owner, "t")] })));
  const renew = () => saver.renew(all.map(({ fence, runId }) => ({ fence, runId })));
  expect([await countRoundTrips(commit), await countRoundTrips(write), await countRoundTrips(renew)]).toEqual([
    1, 1, 1,
  ]);
});

test("P19: reads in different microtasks of one event-loop turn take one round trip", async () => {
  const read = async () => {
    const reads: Promise<unknown>[] = [];
    for (let thread = 0; thread < 10; thread++) {
      reads.push(saver.getDocument(`held/${thread}`));
      await Promise.resolve();
    }
    await Promise.all(reads);
  };
  expect(await countRoundTrips(read)).toBe(1);
});

test("P19: a claim, an update and a read take one round trip each", async () => {
  const { runId, threadId } = await admitAndClaim(saver);
  const record = await requireRun(saver, runId);
  expect(await countRoundTrips(() => saver.claim(claimRequest(record)))).toBe(1);
  expect(await countRoundTrips(() => saver.get(threadId, ""))).toBe(1);
  const first = adopt(await requireRun(saver, runId), "coordinator-1");
  const second: RunState = { ...first, coordinator: "coordinator-2", revision: first.revision + 1 };
  const states = [second, first];
  expect(await countRoundTrips(() => saver.updateRun(runId, states.pop()!))).toBe(1);
});

test("P19: every session has server-side timeouts below the heartbeat timeout", () => {
  expect(meter.startups.length).toBeGreaterThan(0);
  for (const startup of meter.startups) {
    for (const name of ["statement_timeout", "idle_in_transaction_session_timeout"]) {
      const value = Number(new RegExp(`\\0${name}\\0(\\d+)\\0`).exec(startup)?.[1]);
      expect(value, name).toBeGreaterThan(0);
      expect(value, name).toBeLessThan(heartbeatLimitMs);
    }
  }
});
