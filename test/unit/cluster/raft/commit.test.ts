import { describe, expect, it } from "vitest";
import { append, follower, Network, termsOf } from "./in-memory-network.ts";

describe("a new leader", () => {
  it("appends an empty entry at once", () => {
    const network = new Network([1, 2, 3]);
    network.elect(1);
    expect(network.node(1).status()).toMatchObject({ term: 1, lastIndex: 2, commit: 2 });
    expect(network.member(1).log.entries(2, 3, 1)).toMatchObject([{ type: "normal", data: new Uint8Array() }]);
  });

  it("commits an older term's entry only along with one from its own term (Raft paper, figure 8)", () => {
    const member = follower({ preVote: false });
    member.node.step(append(2, [1, 1], [2, 2]));
    member.processReady();
    member.restart();
    member.node.campaign();
    const response = { from: 2, to: 1, term: 3 } as const;
    member.node.step({ ...response, type: "vote-response", granted: true, commit: 1, commitTerm: 1 });
    member.processReady();
    expect(termsOf(member)).toEqual([1, 2, 2, 3]);
    member.node.step({ ...response, type: "append-response", index: 3 });
    expect(member.node.status().commit).toBe(1);
    member.node.step({ ...response, type: "append-response", index: 4 });
    expect(member.node.status().commit).toBe(4);
  });
});

describe("an entry", () => {
  it("is committed once a majority has it, and is then applied on all members", () => {
    const network = new Network([1, 2, 3, 4, 5]);
    network.elect(1);
    network.shouldDeliver = ({ from, type }) => type !== "append-response" || from === 2;
    network.propose(1, "a");
    expect(network.node(1).status().commit).toBe(2);
    network.shouldDeliver = ({ from, type }) => type !== "append-response" || from < 4;
    network.tick(1, 3);
    expect([...network.members.values()].map(({ applied }) => applied)).toEqual(Array(5).fill(["a"]));
  });

  it("is not committed by duplicate acknowledgements from one follower", () => {
    const network = new Network([1, 2, 3, 4, 5]);
    network.elect(1);
    network.shouldDeliver = ({ type }) => type !== "append-response";
    network.propose(1, "a");
    for (let i = 0; i < 3; i++) network.node(1).step({ type: "append-response", from: 2, to: 1, term: 1, index: 3 });
    expect(network.node(1).status().commit).toBe(2);
  });
});
