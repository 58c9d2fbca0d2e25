import { describe, expect, it } from "vitest";
import { noLeaderProblem, unreachableLeaderProblem } from "../../../../src/cluster/peer/running-raft-member.ts";
import { sleep } from "../../../../src/ports.ts";
import { MemorySaver } from "../../../../src/storage/checkpoint/memory/memory-saver.ts";
import { admitRun, claimRequest } from "../../../../src/testing/conformance/fixtures.ts";
import { Cluster, type Process } from "./simulated-cluster.ts";
import { diskFull } from "./simulated-disk.ts";

function assign({ peer, ids }: Process, runId: string, attempt = 1) {
  return peer.ownership.assign({ runId, attempt, ...ids });
}

describe("peers", () => {
  it("agree on a run's owner regardless of which peer proposes it", async () => {
    const cluster = new Cluster(3);
    const [peer1, peer2] = await cluster.startAll();
    const first = await cluster.settle(assign(peer2!, "run"));
    const second = await cluster.settle(assign(peer1!, "run"));
    expect(first).toMatchObject(peer2!.ids);
    expect(second).toEqual(first);
    expect(peer1!.peer.status.runs).toBe(1);
  });

  it("admit runs again within two seconds of the leader's death, and adopt its runs", async () => {
    const gaps: number[] = [];
    for (let seed = 1; seed <= 10; seed++) {
      const cluster = new Cluster(seed % 2 === 0 ? 3 : 5, seed);
      await cluster.startAll();
      const leader = cluster.leader!;
      await cluster.settle(assign(leader, "run"));
      cluster.kill(leader);
      const killedMs = cluster.ports.clock.monotonicMs();
      await cluster.settle(Promise.all(cluster.living.map(({ peer }, at) => peer.ownership.admit(`next-${at}`))));
      gaps.push(cluster.ports.clock.monotonicMs() - killedMs);
      expect(await cluster.until(() => cluster.living.some(({ taken }) => taken.includes("run")), 5000)).toBe(true);
      const allNotified = () => cluster.living.every(({ lost }) => lost.length > 0);
      expect(await cluster.until(allNotified, 1000)).toBe(true);
      for (const { lost } of cluster.living) expect(lost).toEqual([leader.ids]);
    }
    expect(Math.max(...gaps)).toBeLessThan(2000);
    // The median is low because pending proposals are resent to the new leader.
    expect(gaps.sort((a, b) => a - b)[5]).toBeLessThan(300);
  });

  it("elect a leader promptly with a peer that just returned from a long outage", async () => {
    const gaps: number[] = [];
    for (let seed = 1; seed <= 12; seed++) {
      const cluster = new Cluster(3, seed);
      await cluster.startAll();
      const { address } = cluster.followers[seed % 2]!;
      cluster.kill(cluster.processes.get(address)!);
      await cluster.ports.advance(20_000 + 77 * seed);
      await cluster.settle(cluster.enter(await cluster.start(address)));
      cluster.kill(cluster.leader!);
      const killedMs = cluster.ports.clock.monotonicMs();
      await cluster.settle(Promise.all(cluster.living.map(({ peer }) => peer.ownership.admit("next"))));
      gaps.push(cluster.ports.clock.monotonicMs() - killedMs);
    }
    expect(Math.max(...gaps)).toBeLessThan(800);
    // This takes three times as long unless an inbound connection triggers an immediate redial.
    expect(gaps.sort((a, b) => a - b)[6]).toBeLessThan(120);
  });

  it("wait for an unresponsive leader, then replace it", async () => {
    const cluster = new Cluster(3);
    await cluster.startAll();
    const leader = cluster.leader!;
    await cluster.settle(assign(leader, "run"));
    leader.timers.state = "frozen";
    await cluster.ports.advance(1500);
    expect(cluster.leader).toBeUndefined();
    await cluster.settle(Promise.all(cluster.living.map(({ peer }) => peer.ownership.admit("next"))));
    expect(await cluster.until(() => cluster.living.some(({ taken }) => taken.includes("run")))).toBe(true);

    // The old leader returns without forcing an election. It takes new runs, but has lost its old ones.
    const { term } = cluster.leader!.peer.status;
    leader.timers.thaw();
    await cluster.settle(leader.peer.ownership.admit("another"));
    expect(leader.lost).toEqual([leader.ids]);
    expect(cluster.leader!.peer.status.term).toBe(term);
    expect(await cluster.settle(assign(leader, "run", 2))).toMatchObject(leader.ids);
  });

  it("promptly replace a leader that can send but not receive", async () => {
    const gaps: number[] = [];
    for (let seed = 1; seed <= 10; seed++) {
      const cluster = new Cluster(seed % 2 === 0 ? 3 : 5, seed);
      await cluster.startAll();
      const leader = cluster.leader!;
      // Vary where the fault falls between two of the leader's quorum checks.
      await cluster.ports.advance(seed * 190);
      for (const { address } of cluster.followers) cluster.dropPackets(address, leader.address);
      const mutedMs = cluster.ports.clock.monotonicMs();
      const others = cluster.followers;
      expect(await cluster.until(() => others.some(({ peer }) => peer.status.role === "leader"))).toBe(true);
      gaps.push(cluster.ports.clock.monotonicMs() - mutedMs);
      await cluster.settle(others[0]!.peer.ownership.admit("next"));
      cluster.heal();
      await cluster.settle(leader.peer.ownership.admit("another"));
    }
    expect(Math.max(...gaps)).toBeLessThan(2500);
  });

  it("elect a leader when every disk write takes about a second", async () => {
    const gaps: number[] = [];
    for (let seed = 1; seed <= 10; seed++) {
      const cluster = new Cluster(5, seed);
      await cluster.startAll();
      const { timers, random } = cluster.ports;
      for (const disk of cluster.disks.values()) disk.appendDelay = () => sleep(timers, 1000 * (0.5 + random.next()));
      cluster.kill(cluster.leader!);
      const killedMs = cluster.ports.clock.monotonicMs();
      expect(await cluster.until(() => cluster.leader !== undefined, 30_000)).toBe(true);
      gaps.push(cluster.ports.clock.monotonicMs() - killedMs);
    }
    expect(Math.max(...gaps)).toBeLessThan(10_000);
  });

  it("hold no election when a follower pauses", async () => {
    const cluster = new Cluster(3);
    await cluster.startAll();
    const [follower] = cluster.followers;
    const { term } = cluster.leader!.peer.status;
    for (const ms of [1000, 4000, 30_000]) {
      follower!.timers.state = "frozen";
      await cluster.ports.advance(ms);
      follower!.timers.thaw();
      await cluster.ports.advance(3000);
      expect(cluster.leader!.peer.status.term).toBe(term);
      expect(follower!.peer.status.leader).toBe(cluster.leader!.address);
    }
  });

  it("ignore messages for another peer whose address resolves to them", async () => {
    const cluster = new Cluster(3);
    await cluster.startAll();
    const leader = cluster.leader!;
    const [dead, partitioned] = cluster.followers;
    cluster.kill(dead!);
    cluster.misrouted.set(dead!.address, partitioned!.address);
    cluster.partition(leader.address, partitioned!.address);
    expect(await cluster.until(() => leader.peer.status.role !== "leader")).toBe(true);
    await cluster.ports.advance(5000);
    expect(partitioned!.peer.status.leader).toBeUndefined();
    cluster.misrouted.clear();
    await cluster.start(dead!.address);
    expect(await cluster.until(() => cluster.leader !== undefined)).toBe(true);
  });

  it("report a lost quorum, and recover when it returns", async () => {
    const cluster = new Cluster(3);
    const [peer1, peer2, peer3] = await cluster.startAll();
    expect(peer1!.peer.ownership.problem).toBeUndefined();
    cluster.kill(peer2!);
    cluster.kill(peer3!);
    await expect(cluster.settle(peer1!.peer.ownership.admit("run"))).rejects.toMatchObject({ code: "Unavailable" });
    expect(await cluster.until(() => peer1!.peer.ownership.problem !== undefined, 5000)).toBe(true);
    expect(peer1!.peer.ownership.problem).toBe(noLeaderProblem);
    await cluster.start(peer2!.address);
    await cluster.settle(peer1!.peer.ownership.admit("run"));
    expect(peer1!.peer.ownership.problem).toBeUndefined();
  });

  it("report a leader that they receive from but cannot reach", async () => {
    const cluster = new Cluster(3);
    await cluster.startAll();
    await cluster.ports.advance(1000);
    const leader = cluster.leader!;
    const [peer1] = cluster.followers;
    cluster.dropPackets(peer1!.address, leader.address);
    expect(await cluster.until(() => peer1!.peer.status.problem === unreachableLeaderProblem)).toBe(true);
    await cluster.ports.advance(10_000);
    expect(peer1!.peer.status.problem).toBeDefined();
    expect(cluster.leader).toBe(leader);
    cluster.heal();
    await cluster.settle(peer1!.peer.ownership.admit("run"));
    expect(peer1!.peer.status.problem).toBeUndefined();
  });

  it("keep every acknowledged run after a crash at any disk operation", async () => {
    const { operations } = await crashAt(Number.POSITIVE_INFINITY, 1);
    expect(operations).toBeGreaterThan(5);
    let acknowledged = 0;
    // The size of a torn write does not matter here, and `disk-log.test.ts` covers it.
    for (let at = 1; at <= operations; at++) acknowledged += (await crashAt(at, (at % 3) / 2)).acknowledged;
    expect(acknowledged).toBeGreaterThan(operations);
  });

  it("do not acknowledge an entry before it is on disk", async () => {
    const cluster = new Cluster(3);
    await cluster.startAll();
    const leader = cluster.leader!;
    const [follower, isolated] = cluster.followers;
    for (const other of [leader, follower!]) cluster.partition(other.address, isolated!.address);
    const disk = cluster.disks.get(follower!.address)!;
    disk.crash = { at: disk.operations.length + 1, part: 0 };
    let isCommitted = false;
    leader.peer.ownership.admit("run").then(
      () => {
        isCommitted = true;
      },
      () => {},
    );
    await cluster.ports.advance(1000);
    expect(disk.isOff).toBe(true);
    expect(isCommitted).toBe(false);
  });

  it("stop a member whose disk is full, and continue without it", async () => {
    const cluster = new Cluster(3);
    await cluster.startAll();
    const leader = cluster.leader!;
    const disk = cluster.disks.get(leader.address)!;
    disk.writeError = diskFull;
    const admission = leader.peer.ownership.admit("lost");
    await expect(cluster.settle(admission)).rejects.toThrow(/no space left/);
    expect(await leader.peer.failure).toBe(diskFull);
    expect(leader.peer.ownership.problem).toMatch(/no space left/);
    await cluster.settle(
      Promise.all(cluster.followers.filter((other) => other !== leader).map((other) => assign(other, "run"))),
    );
    disk.writeError = undefined;
    cluster.kill(leader);
    const again = await cluster.start(leader.address);
    await cluster.settle(cluster.enter(again));
    expect(again.peer.status.runs).toBeGreaterThan(0);
  });

  it("batch concurrent proposals into few disk writes", async () => {
    const cluster = new Cluster(3);
    await cluster.startAll();
    const { peer, address } = cluster.leader!;
    const disk = cluster.disks.get(address)!;
    const before = disk.operations.length;
    await cluster.settle(Promise.all(Array.from({ length: 5000 }, (_, at) => peer.ownership.admit(`run-${at}`))));
    expect(peer.status.runs).toBe(5000);
    expect(disk.operations.length - before).toBeLessThan(20);
  });

  it("continue from the store's epochs when a new cluster uses an existing store (P25)", async () => {
    const saver = new MemorySaver();
    const record = await admitRun(saver);
    await saver.claim(claimRequest(record, { proposedEpoch: 57 }));
    const cluster = new Cluster(1);
    const [only] = await cluster.startAll();
    const { epoch: proposedEpoch } = await cluster.settle(assign(only!, record.spec.runId));
    expect(proposedEpoch).toBe(1);
    const { fence } = await saver.claim(claimRequest(record, { proposedEpoch }));
    expect(fence.epoch).toBe(58);
  });
});

interface Crashed {
  readonly operations: number;
  readonly acknowledged: number;
}

/** Admits runs while the leader's disk crashes at operation `at`, then restarts that peer. */
async function crashAt(at: number, part: number): Promise<Crashed> {
  const cluster = new Cluster(3);
  await cluster.startAll();
  const victim = cluster.leader!;
  const disk = cluster.disks.get(victim.address)!;
  const before = disk.operations.length;
  disk.crash = { at: before + at, part };
  const acknowledged = new Set<string>();
  const admit = async (process: Process, runId: string) => {
    await process.peer.ownership.admit(runId);
    acknowledged.add(runId);
  };
  for (let round = 0; round < 4; round++) {
    for (const process of cluster.living) admit(process, `run-${process.address}-${round}`).catch(() => {});
    await cluster.ports.advance(20);
  }
  const operations = disk.operations.length - before;
  const others = cluster.living.filter((process) => process !== victim);
  cluster.kill(victim);
  const again = await cluster.start(victim.address);
  // Acknowledged runs are on at least two disks, so another peer may fail now.
  cluster.kill(others[0]!);
  await cluster.settle(cluster.enter(again));
  const label = `operation ${at}, ${part}`;
  const allRecovered = () => [...others.slice(1), again].every(({ peer }) => peer.status.runs >= acknowledged.size);
  expect(await cluster.until(allRecovered, 1000), label).toBe(true);
  return { operations, acknowledged: acknowledged.size };
}
