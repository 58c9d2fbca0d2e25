/** Tests how a coordinator detects and remembers departed coordinators. */
import { expect, test } from "vitest";
import { RecoverySweeper } from "../../../../../src/cluster/coordinator/recovery/recovery-sweeper.ts";
import type { RunRecord } from "../../../../../src/run/run-record.ts";
import { MemorySaver } from "../../../../../src/storage/checkpoint/memory/memory-saver.ts";
import { admitRun } from "../../../../../src/testing/conformance/fixtures.ts";
import { virtualPorts } from "../../../../../src/testing/virtual-clock.ts";

const takeoverMs = 6_000;
/** Together, the rounds exceed the number of departures that the sweeper remembers. */
const rounds = 5;
const perRound = 300;

function setUp() {
  const ports = virtualPorts();
  const saver = new MemorySaver();
  const recovery = new RecoverySweeper({
    saver,
    ports,
    coordinatorId: "self",
    takeoverMs,
    requestScoped: false,
    hasConsensus: () => true,
    hasRuns: () => false,
    isTracked: () => false,
    isConnected: () => false,
    isPlaceable: () => true,
    adopt: () => {},
    waiting: () => [],
    queued: () => [],
    reconcile: () => {},
    released: () => {},
  });
  return { ports, saver, recovery };
}

test("orphans the runs of recently departed members immediately, and forgets old departures", async () => {
  const { ports, saver, recovery } = setUp();
  const record = await admitRun(saver);
  let revision = 100;
  // Each record gets a new revision, so that it cannot be orphaned for being stale.
  const recordWith = (state: Partial<RunRecord["state"]>): RunRecord => {
    return { ...record, state: { ...record.state, ...state, revision: revision++ } };
  };
  recovery.start();
  for (let round = 0; round < rounds; round++) {
    const ids = Array.from({ length: perRound }, (_, n) => `${round}-${n}`);
    for (const id of ids) await saver.beat(`listed-${id}`);
    await ports.advance(takeoverMs / 6);
    for (const id of ids) {
      await saver.removeMember(`listed-${id}`);
      recovery.markPeerDead({ coordinatorId: `agreed-${id}`, workerId: `worker-${id}` });
    }
    await ports.advance(takeoverMs / 6);
  }
  for (const kind of ["listed", "agreed"]) {
    expect(recovery.isOrphaned(recordWith({ coordinator: `${kind}-4-299` }))).toBe(true);
    expect(recovery.isOrphaned(recordWith({ coordinator: `${kind}-0-0` }))).toBe(false);
  }
  expect(recovery.leaseExpired(recordWith({ owner: "worker-4-299" }))).toBe(true);
  expect(recovery.leaseExpired(recordWith({ owner: "worker-0-0" }))).toBe(false);
  await recovery.close();
});

test("measures the staleness of an unregistered coordinator's run at the time of the query, not of the reply", async () => {
  const { ports, saver, recovery } = setUp();
  const found = await admitRun(saver);
  const record = { ...found, state: { ...found.state, coordinator: "unlisted" } };
  recovery.start();
  const queriedMs = ports.clock.monotonicMs();
  // Poll often enough that the gaps are not mistaken for a process pause.
  for (let ms = 0; ms < 2 * takeoverMs; ms += takeoverMs / 6) {
    expect(recovery.isOrphaned(record, queriedMs)).toBe(false);
    await ports.advance(takeoverMs / 6);
  }
  expect(recovery.isOrphaned(record, ports.clock.monotonicMs())).toBe(true);
  await recovery.close();
});
