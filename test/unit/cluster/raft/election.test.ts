import { describe, expect, it } from "vitest";
import type { Message } from "../../../../src/cluster/raft/types.ts";
import { append, electionTicks, follower, Network } from "./in-memory-network.ts";

function request(type: "vote" | "pre-vote", term: number, lastTerm: number, lastIndex: number, from = 3): Message {
  return { type, from, to: 1, term, lastTerm, lastIndex, transfer: false, commit: 0, commitTerm: 0 };
}

describe("a vote", () => {
  it.each([
    [2, 9, false, "a longer log of an older term"],
    [3, 2, false, "the same term and a shorter log"],
    [3, 3, true, "an equal log"],
    [3, 4, true, "the same term and a longer log"],
    [4, 2, true, "a shorter log of a newer term"],
  ])("for a log ending in term %i at index %i is granted: %s (%s)", (lastTerm, lastIndex, granted) => {
    const member = follower();
    member.node.step(append(3, [1, 1], [2, 3]));
    member.processReady();
    member.restart();
    member.node.step(request("vote", 5, lastTerm, lastIndex));
    expect(member.processReady()).toMatchObject([{ granted }]);
  });

  it("is granted to one candidate per term, including its repeated requests", () => {
    const member = follower();
    for (const from of [3, 2, 3]) member.node.step(request("vote", 5, 1, 1, from));
    const grants = member.processReady().map((message) => "granted" in message && message.granted);
    expect(grants).toEqual([true, false, true]);
  });

  it("counts once even if its response is duplicated", () => {
    const network = new Network([1, 2, 3, 4, 5], { preVote: false });
    network.shouldDeliver = ({ type }) => type !== "vote";
    network.elect(1);
    const response = {
      type: "vote-response",
      from: 2,
      to: 1,
      term: 1,
      granted: true,
      commit: 1,
      commitTerm: 1,
    } as const;
    for (let i = 0; i < 3; i++) network.node(1).step(response);
    expect(network.leaders()).toEqual([]);
    network.node(1).step({ ...response, from: 3 });
    expect(network.leaders()).toEqual([1]);
  });
});

describe("an election", () => {
  it("does not start while heartbeats arrive", () => {
    const { node } = follower();
    for (let i = 0; i < 3 * electionTicks; i++) {
      if (i % 5 === 0) node.step({ type: "heartbeat", from: 2, to: 1, term: 1, commit: 0 });
      node.tick();
    }
    expect(node.status().role).toBe("follower");
  });

  it("starts after a randomized timeout", () => {
    const waits = [0, 4, 9].map((random) => {
      const { node } = follower({ random: () => random });
      let ticks = 0;
      for (; node.status().role === "follower"; ticks++) node.tick();
      return ticks;
    });
    expect(waits).toEqual([electionTicks, electionTicks + 4, electionTicks + 9]);
  });
});

describe("pre-vote with check-quorum", () => {
  it("a member does not depose the leader when it returns from a partition", () => {
    const network = new Network([1, 2, 3]);
    network.elect(1);
    network.isolate(3);
    network.tick(3, 5 * electionTicks);
    expect(network.node(3).status()).toMatchObject({ role: "pre-candidate", term: 1 });
    network.heal();
    network.tick(3, electionTicks);
    network.tick(1);
    expect(network.node(3).status()).toMatchObject({ role: "follower", term: 1, leader: 1 });
  });

  it("a member with a higher term rejoins even though its vote requests are ignored", () => {
    const network = new Network([1, 2, 3], { preVote: false });
    network.elect(1);
    network.isolate(3);
    network.tick(3, 2 * electionTicks);
    network.heal();
    network.tick(1);
    expect(network.node(1).status().role).toBe("follower");
    network.tick(1, electionTicks);
    expect(network.node(3).status()).toMatchObject({ role: "follower", leader: 1 });
  });

  it("an isolated leader steps down", () => {
    const network = new Network([1, 2, 3]);
    network.elect(1);
    network.isolate(1);
    network.tick(1, 2 * electionTicks);
    expect(network.node(1).status()).toMatchObject({ role: "follower", leader: 0 });
  });

  it("a follower with an active leader ignores vote requests", () => {
    const member = follower();
    member.node.step(append(2, [1, 1], []));
    member.processReady();
    member.node.step(request("vote", 9, 9, 9));
    member.node.step(request("pre-vote", 9, 9, 9));
    expect([member.node.hasReady(), member.node.status().term]).toEqual([false, 2]);
  });
});

describe("when the leader's connections break", () => {
  it("followers stagger their campaigns to avoid a split vote", () => {
    const network = new Network([1, 2, 3, 4, 5]);
    network.elect(2);
    network.isolate(2);
    for (const id of [1, 3, 4, 5]) network.node(id).leaderLost();
    network.settle();
    expect(network.leaders()).toEqual([1, 2]);
  });

  it("a follower that notices later answers the earlier pre-vote request", () => {
    const network = new Network([1, 2, 3]);
    network.elect(2);
    network.isolate(2);
    network.node(1).leaderLost();
    network.settle();
    expect(network.leaders()).toEqual([2]);
    network.node(3).leaderLost();
    network.settle();
    expect(network.leaders()).toEqual([1, 2]);
  });

  it("the next follower campaigns if the first cannot win", () => {
    const network = new Network([1, 2, 3]);
    network.elect(2);
    network.isolate(1);
    network.propose(2, "a");
    network.isolate(2);
    for (const id of [1, 3]) network.node(id).leaderLost();
    network.settle();
    expect(network.leaders()).toEqual([2]);
    for (let i = 0; i < 2; i++) for (const id of [1, 3]) network.tick(id);
    expect(network.leaders()).toEqual([2, 3]);
  });

  it("stepDown() demotes the leader without changing the term", () => {
    const network = new Network([1, 2, 3]);
    network.elect(2);
    for (const id of [1, 2]) network.node(id).stepDown();
    expect(network.node(2).status()).toMatchObject({ role: "follower", term: 1, leader: 0 });
    expect(network.node(1).status().leader).toBe(2);
  });

  it("a false alarm does not depose a live leader", () => {
    const network = new Network([1, 2, 3]);
    network.elect(2);
    network.node(1).leaderLost();
    network.settle();
    network.tick(2);
    expect(network.node(1).status()).toMatchObject({ role: "follower", term: 1, leader: 2 });
  });

  it("a heartbeat restores a follower's full election timeout", () => {
    const network = new Network([1, 2, 3]);
    network.elect(2);
    network.node(3).leaderLost();
    network.tick(2);
    network.tick(3, electionTicks - 1);
    expect(network.node(3).status()).toMatchObject({ role: "follower", term: 1, leader: 2 });
  });
});
