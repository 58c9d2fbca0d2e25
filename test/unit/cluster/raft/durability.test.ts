import { describe, expect, it } from "vitest";
import { MemoryLog } from "../../../../src/cluster/raft/log/memory-log.ts";
import { errorWith } from "../../../support/error-matchers.ts";
import { append, conf, follower, Member, Network, termsOf } from "./in-memory-network.ts";

const request = { from: 2, to: 1, lastIndex: 1, lastTerm: 1, transfer: false, commit: 1, commitTerm: 1 } as const;

describe("persisting before sending", () => {
  it("emits a vote together with the hard state that must be synced first", () => {
    const { node } = follower();
    node.step({ ...request, type: "vote", term: 4 });
    const { hardState, mustSync, messages } = node.ready();
    expect(hardState).toEqual({ term: 4, vote: 2, commit: 1 });
    expect([mustSync, messages.length]).toEqual([true, 1]);
  });

  it("syncs a vote even if the term is unchanged", () => {
    const member = follower();
    member.node.step({ ...request, type: "vote", term: 4, lastTerm: 0 });
    member.processReady();
    member.node.step({ ...request, type: "vote", term: 4, from: 3 });
    expect(member.node.ready()).toMatchObject({ hardState: { term: 4, vote: 3 }, mustSync: true });
  });

  it("after a restart, a member does not vote a second time in the same term", () => {
    const member = follower();
    member.node.step({ ...request, type: "vote", term: 4 });
    member.processReady();
    member.restart();
    member.node.step({ ...request, type: "vote", term: 4, from: 3 });
    expect(member.processReady()).toMatchObject([{ type: "vote-response", to: 3, granted: false }]);
  });

  it("emits entries together with their acknowledgement", () => {
    const { node } = follower();
    node.step(append(2, [1, 1], [2, 2]));
    const { entries, mustSync, messages } = node.ready();
    expect(entries.map(({ index }) => index)).toEqual([2, 3]);
    expect(mustSync).toBe(true);
    expect(messages).toMatchObject([{ type: "append-response", index: 3 }]);
  });

  it("defers responses to the next Ready while one is being persisted", () => {
    const { node } = follower();
    node.step(append(2, [1, 1], [2]));
    const { messages } = node.ready();
    node.step(append(2, [2, 2], [2]));
    expect([messages.length, node.hasReady()]).toEqual([1, false]);
    expect(() => node.ready()).toThrow(expect.objectContaining({ code: "FailedPrecondition" }));
  });

  it("persists the replacements of entries that a new leader overwrites during a write", () => {
    const member = follower();
    member.node.step(append(2, [1, 1], [2, 2, 2]));
    const ready = member.node.ready();
    member.node.step(append(3, [2, 2], [3]));
    member.store(ready);
    member.node.advance();
    member.processReady();
    expect(termsOf(member)).toEqual([1, 2, 3]);
  });

  it("does not rewrite the acknowledged entries before a conflict, which a torn write could lose", () => {
    const { node } = follower();
    node.step(append(2, [1, 1], [2, 2, 2]));
    node.ready();
    node.step(append(3, [2, 2], [3]));
    node.advance();
    expect(node.ready().entries.map(({ index }) => index)).toEqual([3]);
  });

  it("does not sync a commit index by itself, but repeats it with the next entries", () => {
    const member = follower();
    const { node } = member;
    node.step(append(2, [1, 1], [2]));
    member.processReady();
    node.step({ type: "heartbeat", from: 2, to: 1, term: 2, commit: 2 });
    const { hardState, mustSync } = node.ready();
    node.advance();
    expect([hardState?.commit, mustSync]).toEqual([2, false]);
    node.step(append(2, [2, 2], [2]));
    expect(node.ready().hardState?.commit).toBe(2);
  });
});

describe("a member whose disk is lost", () => {
  it("fails with DataLoss on a commit index beyond its log", () => {
    const network = new Network([1, 2, 3]);
    network.elect(1);
    network.propose(1, "a");
    const wiped = new Member(2, new MemoryLog(conf([1, 2, 3])), {});
    network.node(1).tick();
    const heartbeat = network
      .node(1)
      .ready()
      .messages.find(({ to }) => to === 2);
    expect(() => heartbeat && wiped.node.step(heartbeat)).toThrow(expect.objectContaining({ code: "DataLoss" }));
  });

  it("does not start if the stored commit index is ahead of the stored log", () => {
    const log = new MemoryLog(conf([1, 2, 3]));
    log.setHardState({ term: 2, vote: 0, commit: 7 });
    expect(() => new Member(1, log, {})).toThrow(errorWith("DataLoss", {}, 7, 1));
  });

  it("rejoins as a learner with a new ID", () => {
    const network = new Network([1, 2, 3, 4], {}, conf([1, 2, 3]));
    network.elect(1);
    network.propose(1, "a");
    network.isolate(3);
    const steps = [{ type: "remove", id: 3 } as const, { type: "add-learner", id: 4 } as const];
    network.node(1).proposeConfChange({ transition: "auto", steps });
    network.settle();
    network.tick(1, 3);
    expect(network.member(4).conf).toEqual(conf([1, 2], { learners: [4] }));
    expect(network.node(4).status()).toMatchObject({ commit: network.node(1).status().commit });
  });
});
