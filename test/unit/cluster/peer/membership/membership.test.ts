import { describe, expect, it } from "vitest";
import { parseInitialCluster } from "../../../../../src/cluster/peer/membership/bootstrap.ts";
import { errorWith, invalidField, mentioning } from "../../../../support/error-matchers.ts";
import { Cluster, type Process } from "../simulated-cluster.ts";

async function roles(cluster: Cluster): Promise<Record<string, string>> {
  const members = await cluster.leader!.peer.members();
  return Object.fromEntries(members.map(({ address, role }) => [address.slice(0, "peer-1".length), role]));
}

describe("bootstrap", () => {
  it("rejects invalid initial peer lists", () => {
    expect(() => parseInitialCluster(["a:1", "b:1"])).toThrow(invalidField("peers"));
    expect(() => parseInitialCluster([])).toThrow(invalidField("peers"));
    expect(() => parseInitialCluster(["a:1", "b:1", "c:1", "a:1"])).toThrow(invalidField("peers"));
    expect(() => parseInitialCluster(Array.from({ length: 10 }, (_, index) => `peer-${index}:1`))).toThrow(
      invalidField("peers", 9, 10),
    );
    expect(parseInitialCluster(["b:1", "c:1", "a:1"])).toEqual(parseInitialCluster(["a:1", "b:1", "c:1"]));
  });

  it("waits until enough peers have registered a peer's disk, and admits the rest later", async () => {
    const cluster = new Cluster(5);
    const first = await Promise.all(cluster.addresses.slice(0, 3).map((address) => cluster.start(address)));
    await cluster.ports.advance(5000);
    expect(cluster.leader).toBeUndefined();
    expect(first[0]!.peer.status.problem).toEqual(mentioning(3, 2));
    await cluster.start(cluster.addresses[3]!);
    expect(await cluster.until(() => cluster.leader !== undefined)).toBe(true);
    const last = await cluster.start(cluster.addresses[4]!);
    await cluster.settle(cluster.enter(last));
    expect(last.peer.status.id).toBe(5);
  });

  it("a peer that lost its data cannot vote under its old ID, and rejoins with a new one", async () => {
    const cluster = new Cluster(3);
    const [peer1, peer2, peer3] = await cluster.startAll();
    for (const lost of [peer1!, peer2!]) cluster.kill(lost);
    cluster.disks.delete(peer1!.address);
    const wiped = await cluster.start(peer1!.address);
    await cluster.ports.advance(10_000);
    expect(wiped.peer.status.problem).toContain("agentmatic peers remove peer-1:9090");
    expect(cluster.leader).toBeUndefined();
    const again = await cluster.start(peer2!.address);
    expect((await cluster.settle(wiped.peer.failure)).code).toBe("FailedPrecondition");

    cluster.kill(wiped);
    await cluster.settle(cluster.enter(again));
    await cluster.settle(peer3!.peer.remove(peer1!.address));
    await cluster.settle(peer3!.peer.add(peer1!.address));
    const restarted = await cluster.start(peer1!.address);
    await cluster.settle(cluster.enter(restarted));
    expect(restarted.peer.status.id).toBe(4);
  });

  it("rejects peers from another zone, with a different peer list, or that were never added", async () => {
    const cluster = new Cluster(3);
    await cluster.startAll();
    const foreign = await cluster.start("peer-4:9090", [...cluster.addresses.slice(1), "peer-4:9090"], { zone: "eu" });
    expect(await cluster.settle(foreign.peer.failure)).toMatchObject({ code: "ResidencyViolation" });
    const nonMember = await cluster.start("peer-5:9090", [...cluster.addresses, "peer-5:9090"]);
    expect((await cluster.settle(nonMember.peer.failure)).message).toMatch(/agentmatic peers add peer-5:9090/);

    const mismatched = new Cluster(3);
    const peer1 = await mismatched.start(mismatched.addresses[0]!);
    await mismatched.start(mismatched.addresses[1]!, ["peer-1:9090", "peer-2:9090", "peer-7:9090"]);
    expect(await mismatched.until(() => /--peers/.test(peer1.peer.status.problem ?? ""))).toBe(true);
  });

  it("does not bootstrap a second cluster on a claimed store unless newCluster is set", async () => {
    const cluster = new Cluster(3);
    await cluster.startAll();
    const alone = await cluster.start("peer-4:9090", ["peer-4:9090"]);
    const { code, message } = await cluster.settle(alone.peer.failure);
    expect(code).toBe("FailedPrecondition");
    expect(message).toEqual(mentioning(...cluster.addresses, "peers add", "--new-cluster"));
    for (const process of cluster.living) cluster.kill(process);
    cluster.disks.clear();
    const restarted = await cluster.start("peer-4:9090", ["peer-4:9090"], { newCluster: true });
    await cluster.settle(cluster.enter(restarted));
    // The same peer list may bootstrap again on an empty disk without `newCluster`.
    cluster.kill(restarted);
    cluster.disks.clear();
    const again = await cluster.start("peer-4:9090", ["peer-4:9090"]);
    await cluster.settle(cluster.enter(again));
  });

  it("rejects a data directory that belongs to another peer or has a corrupt identity file", async () => {
    const cluster = new Cluster(1);
    const [only] = await cluster.startAll();
    cluster.kill(only!);
    cluster.disks.set("peer-9:9090", cluster.disks.get(only!.address)!);
    await expect(cluster.start("peer-9:9090", ["peer-9:9090"])).rejects.toThrow(
      errorWith("FailedPrecondition", {}, "peer-1:9090", "peer-9:9090"),
    );
    cluster.disks.get(only!.address)!.files.set("member.json", new Uint8Array(9));
    await expect(cluster.start(only!.address)).rejects.toThrow(errorWith("FailedPrecondition", {}, "member.json"));
  });
});

describe("membership", () => {
  it("grows from one peer to three without ever having two voters", async () => {
    const cluster = new Cluster(1);
    const [peer1] = await cluster.startAll();
    const join = async (address: string): Promise<Process> => {
      await cluster.settle(peer1!.peer.add(address));
      const process = await cluster.start(address, [peer1!.address, "peer-2:9090", "peer-3:9090"]);
      await cluster.settle(cluster.enter(process));
      return process;
    };
    await join("peer-2:9090");
    await cluster.ports.advance(3000);
    expect(await roles(cluster)).toEqual({ "peer-1": "leader", "peer-2": "learner" });
    await join("peer-3:9090");
    await cluster.ports.advance(3000);
    expect(await roles(cluster)).toEqual({ "peer-1": "leader", "peer-2": "voter", "peer-3": "voter" });
    expect((await peer1!.peer.members()).map(({ load }) => load !== undefined)).toEqual([true, true, true]);
    cluster.kill(peer1!);
    await cluster.settle(cluster.living[0]!.peer.ownership.admit("run"));
  });

  it("a learner does not apply an entry that the sole voter has not persisted", async () => {
    const cluster = new Cluster(1);
    const [voter] = await cluster.startAll();
    await cluster.settle(voter!.peer.add("peer-2:9090"));
    const learner = await cluster.start("peer-2:9090", [voter!.address, "peer-2:9090", "peer-3:9090"]);
    await cluster.settle(cluster.enter(learner));
    const disk = cluster.disks.get(voter!.address)!;
    disk.crash = { at: disk.operations.length + 1, part: 0 };
    voter!.peer.ownership.admit("lost").catch(() => {});
    await cluster.ports.advance(100);
    expect(learner.peer.status.runs).toBe(0);
    cluster.kill(voter!);
    const again = await cluster.start(voter!.address);
    await cluster.settle(cluster.enter(again));
    await cluster.settle(again.peer.ownership.admit("kept"));
    expect(await cluster.until(() => learner.peer.status.runs === 1)).toBe(true);
  });

  it("a learner stops when it is removed before its promotion", async () => {
    const cluster = new Cluster(3);
    await cluster.startAll();
    for (const waitMs of [0, 50, 100, 200, 400, 800]) {
      const address = `peer-9:${waitMs + 1}`;
      const any = cluster.leader!.peer;
      await cluster.settle(any.add(address));
      const learner = await cluster.start(address, [...cluster.addresses, address]);
      expect(await cluster.until(() => learner.peer.status.id > 3)).toBe(true);
      await cluster.ports.advance(waitMs);
      await cluster.settle(any.remove(address));
      expect(await cluster.settle(learner.peer.failure)).toEqual(
        errorWith("FailedPrecondition", { reason: "removed" }),
      );
      cluster.kill(learner);
    }
  });

  it("requires force to remove one of three live voters", async () => {
    const cluster = new Cluster(3);
    await cluster.startAll();
    await cluster.ports.advance(1000);
    const [peer1, peer2] = cluster.followers;
    const removal = cluster.leader!.peer.remove(peer1!.address);
    await expect(cluster.settle(removal)).rejects.toThrow(errorWith("FailedPrecondition", {}, "--force"));
    cluster.kill(peer1!);
    await cluster.ports.advance(1000);
    await cluster.settle(cluster.leader!.peer.remove(peer1!.address));
    // Two voters tolerate no more failures than one, so this needs no force.
    await cluster.settle(cluster.leader!.peer.remove(peer2!.address));
    expect(await roles(cluster)).toEqual({ [cluster.leader!.address.slice(0, 6)]: "leader" });

    const other = new Cluster(3);
    await other.startAll();
    await other.settle(other.leader!.peer.remove(other.followers[0]!.address, { force: true }));
    expect(await other.leader!.peer.members()).toHaveLength(2);
  });

  it("a removed leader steps down and stops", async () => {
    const cluster = new Cluster(5);
    await cluster.startAll();
    const leader = cluster.leader!;
    const [follower] = cluster.followers;
    await cluster.settle(follower!.peer.remove(leader.address));
    expect(await cluster.settle(leader.peer.failure)).toEqual(errorWith("FailedPrecondition", { reason: "removed" }));
    expect(cluster.leader!.address).not.toBe(leader.address);
    expect(Object.keys(await roles(cluster))).toHaveLength(4);
    await expect(cluster.settle(follower!.peer.remove(leader.address))).rejects.toMatchObject({ code: "NotFound" });
    await expect(cluster.settle(follower!.peer.add(follower!.address))).rejects.toMatchObject({
      code: "AlreadyExists",
    });
    // A removed peer must not regain leadership after a restart.
    cluster.kill(leader);
    const again = await cluster.start(leader.address);
    await cluster.ports.advance(3000);
    expect(again.peer.status.role).not.toBe("leader");
  });

  it("rejects a removal that would leave no reachable majority", async () => {
    const cluster = new Cluster(3);
    await cluster.startAll();
    const leader = cluster.leader!;
    const [peer1, peer2] = cluster.followers;
    await cluster.ports.advance(1000);
    cluster.kill(peer1!);
    await cluster.ports.advance(100);
    for (const { peer } of [leader, peer2!]) {
      const other = peer === leader.peer ? peer2! : leader;
      await expect(cluster.settle(peer.remove(other.address))).rejects.toThrow(
        errorWith("FailedPrecondition", {}, peer1!.address),
      );
    }
    await expect(cluster.settle(leader.peer.remove(leader.address))).rejects.toThrow(
      errorWith("Unavailable", {}, leader.address),
    );
    await cluster.settle(peer2!.peer.remove(peer1!.address));
    await cluster.settle(peer2!.peer.ownership.admit("run"));
  });

  it("transfers leadership to a live member when the leader is removed", async () => {
    const cluster = new Cluster(5);
    await cluster.startAll();
    const leader = cluster.leader!;
    const [first, ...others] = cluster.followers;
    cluster.kill(first!);
    await cluster.ports.advance(100);
    await cluster.settle(others[0]!.peer.remove(leader.address), 4000);
    expect(cluster.leader).not.toBe(leader);
  });

  it("stays available after a member with an invalid address is added", async () => {
    const cluster = new Cluster(3);
    const [peer1] = await cluster.startAll();
    await cluster.settle(peer1!.peer.add("nowhere"));
    await cluster.settle(peer1!.peer.ownership.admit("run"));
    await cluster.settle(peer1!.peer.remove("nowhere"));
    expect(Object.keys(await roles(cluster))).toHaveLength(3);
  });

  it("does not promote a member that has never connected", async () => {
    const cluster = new Cluster(3);
    const [peer1] = await cluster.startAll();
    await cluster.settle(peer1!.peer.add("peer-4:9090"));
    await cluster.ports.advance(10_000);
    expect((await roles(cluster))["peer-4"]).toBe("learner");
  });

  it("a returning member follows a leader that joined while it was down", async () => {
    const cluster = new Cluster(5);
    const [offline, survivor, , , lost] = await cluster.startAll();
    cluster.kill(offline!);
    cluster.kill(lost!);
    cluster.disks.delete(lost!.address);
    await cluster.settle(survivor!.peer.remove(lost!.address));
    await cluster.settle(survivor!.peer.add(lost!.address));
    const restarted = await cluster.start(lost!.address);
    await cluster.settle(cluster.enter(restarted));
    expect(await cluster.until(() => restarted.peer.status.id === 6)).toBe(true);
    await cluster.ports.advance(1000);
    await cluster.settle(survivor!.peer.transfer(lost!.address));
    await cluster.settle(cluster.enter(await cluster.start(offline!.address)));
  });

  it("a member that fell far behind catches up from a chunked snapshot", async () => {
    const cluster = new Cluster(3, 1, { segmentBytes: 100_000, snapshotBytes: 100_000 });
    await cluster.startAll();
    const [offline, ...others] = cluster.followers;
    cluster.kill(offline!);
    const long = "x".repeat(230);
    for (let round = 0; round < 3; round++) {
      const runIds = Array.from({ length: 3000 }, (_, index) => `${long}-${round}-${index}`);
      await cluster.settle(Promise.all(runIds.map((runId) => others[0]!.peer.ownership.admit(runId))));
    }
    const again = await cluster.start(offline!.address);
    await cluster.settle(cluster.enter(again));
    expect(again.peer.status.runs).toBe(9_000);
    const names = [...cluster.disks.get(offline!.address)!.files.keys()];
    expect(names.some((name) => name.startsWith("snapshot-") && Number(name.slice("snapshot-".length)) > 1)).toBe(true);
  });
});

describe("closing the leader", () => {
  /** Waits for the first load reports, because the leader only picks a successor that has sent one. */
  async function startWithLoadReports(size: number): Promise<Cluster> {
    const cluster = new Cluster(size);
    await cluster.startAll();
    await cluster.ports.advance(2000);
    return cluster;
  }

  it("transfers leadership to a live member first", async () => {
    const cluster = await startWithLoadReports(5);
    const leader = cluster.leader!;
    // With equal logs, the first follower would otherwise be chosen.
    cluster.kill(cluster.followers[0]!);
    await cluster.ports.advance(100);
    const others = cluster.followers;

    await cluster.settle(leader.peer.close());
    expect(others.map(({ peer }) => peer.status.role).sort()).toEqual(["follower", "follower", "leader"]);
  });

  it("waits at most one second for an unresponsive successor", async () => {
    const cluster = await startWithLoadReports(3);
    const leader = cluster.leader!;
    for (const { timers } of cluster.followers) timers.state = "frozen";

    let isClosed = false;
    const closing = leader.peer.close().then(() => (isClosed = true));
    expect(await cluster.until(() => isClosed, 900)).toBe(false);
    expect(await cluster.until(() => isClosed, 300)).toBe(true);
    await closing;
  });
});
