import { describe, expect, it } from "vitest";
import { append, bytes, conf, electionTicks, follower, Network } from "./in-memory-network.ts";

/** Creates three members, the third of which lacks entries that the others have compacted. */
function networkWithLaggingMember() {
  const network = new Network([1, 2, 3]);
  network.elect(1);
  network.isolate(3);
  for (const value of ["a", "b"]) network.propose(1, value);
  for (const id of [1, 2]) network.member(id).snapshot();
  return network;
}

describe("a snapshot", () => {
  it("is sent to a member that lacks compacted entries, followed by newer entries", () => {
    const network = networkWithLaggingMember();
    network.heal();
    network.tick(1, 2);
    network.propose(1, "c");
    expect(network.member(3).applied).toEqual(["snapshot 4", "c"]);
    expect(network.node(1).status().progress[2]).toMatchObject({ state: "replicate", match: 5 });
  });

  it("is resent only after a delivery failure", () => {
    const network = networkWithLaggingMember();
    let snapshots = 0;
    network.shouldDeliver = ({ type }) => {
      if (type === "snapshot") snapshots++;
      return type !== "snapshot";
    };
    network.tick(1, 5);
    expect(snapshots).toBe(1);
    network.node(1).reportSnapshot(3, false);
    network.heal();
    network.tick(1, 3);
    expect(network.member(3).applied).toEqual(["snapshot 4"]);
  });

  it("is not sent to an unresponsive member", () => {
    const network = networkWithLaggingMember();
    let snapshots = 0;
    network.shouldDeliver = ({ from, to, type }) => {
      if (type === "snapshot") snapshots++;
      return from !== 3 && to !== 3;
    };
    network.tick(1, electionTicks);
    network.node(1).reportUnreachable(3);
    network.propose(1, "c");
    expect(snapshots).toBe(0);
    network.heal();
    network.tick(1, 2);
    expect(network.member(3).applied).toEqual(["snapshot 4", "c"]);
  });

  it("carries the membership as of its index", () => {
    const network = new Network([1, 2, 3, 4], {}, conf([1, 2, 3]));
    network.elect(1);
    network.isolate(3);
    network.node(1).proposeConfChange({ transition: "auto", steps: [{ type: "add-learner", id: 4 }] });
    network.settle();
    for (const id of [1, 2]) network.member(id).snapshot();
    network.heal();
    network.tick(1, 3);
    network.member(3).restart();
    expect(network.node(3).status().conf).toEqual(conf([1, 2, 3], { learners: [4] }));
  });

  it("is never in the same Ready as committed entries", () => {
    const { node, log } = follower();
    const snapshot = { index: 9, term: 2, conf: conf([1, 2, 3]), data: bytes("state") };
    node.step({ type: "snapshot", from: 2, to: 1, term: 2, snapshot });
    node.step(append(2, [9, 2], [2], 10));
    const first = node.ready();
    expect([first.snapshot, first.committed.length]).toEqual([snapshot, 0]);
    log.applySnapshot(snapshot);
    log.append(first.entries);
    node.advance();
    expect(node.ready().committed.map(({ index }) => index)).toEqual([10]);
  });

  it("that arrives while entries are being applied is installed after them", () => {
    const member = follower();
    member.node.step(append(2, [1, 1], [2, 2], 3));
    const ready = member.node.ready();
    const snapshot = { index: 9, term: 2, conf: conf([1, 2, 3]), data: bytes("state") };
    member.node.step({ type: "snapshot", from: 2, to: 1, term: 2, snapshot });
    member.store(ready);
    member.apply(ready);
    member.node.advance();
    member.processReady();
    expect([member.applied, member.node.status().applied]).toEqual([["2.2", "3.2", "snapshot 9"], 9]);
  });

  it("that arrives while another is being stored is installed after it", () => {
    const member = follower();
    const snapshot = { index: 9, term: 2, conf: conf([1, 2, 3]), data: bytes("state") };
    const sent = { type: "snapshot", from: 2, to: 1, term: 2 } as const;
    member.node.step({ ...sent, snapshot });
    const ready = member.node.ready();
    member.node.step({ ...sent, snapshot: { ...snapshot, index: 12 } });
    member.store(ready);
    member.node.advance();
    member.processReady();
    expect([member.log.snapshot()?.index, member.node.status().applied]).toEqual([12, 12]);
  });

  it("is the starting point after a restart, even if older entries are retained", () => {
    const network = new Network([1]);
    network.elect(1);
    for (const value of ["a", "b"]) network.propose(1, value);
    const member = network.member(1);
    member.log.createSnapshot(3, member.conf, bytes("a"));
    member.restart();
    network.settle();
    expect([member.log.firstIndex(), member.applied]).toEqual([2, ["b"]]);
  });

  it("is not installed if the log already covers it", () => {
    const member = follower();
    member.node.step(append(2, [1, 1], [2, 2, 2], 2));
    member.processReady();
    const snapshot = { index: 2, term: 2, conf: conf([1]), data: bytes("state") };
    const sent = { type: "snapshot", from: 2, to: 1, term: 2 } as const;
    member.node.step({ ...sent, snapshot });
    member.node.step({ ...sent, snapshot: { ...snapshot, index: 3 } });
    expect(member.processReady()).toMatchObject([{ index: 2 }, { index: 3 }]);
    member.snapshot();
    member.node.step({ ...sent, snapshot });
    expect(member.processReady()).toMatchObject([{ index: 3 }]);
    expect(member.node.status()).toMatchObject({ commit: 3, lastIndex: 4, conf: conf([1, 2, 3]) });
  });
});
