import { describe, expect, it } from "vitest";
import { append, follower, Network } from "../in-memory-network.ts";

describe("a read", () => {
  it("returns the commit index on both the leader and a follower", () => {
    const network = new Network([1, 2, 3]);
    network.elect(1);
    network.propose(1, "a");
    for (const id of [1, 2]) network.node(id).readIndex(`of ${id}`);
    network.settle();
    expect(network.member(1).reads).toEqual([{ context: "of 1", index: 3 }]);
    expect(network.member(2).reads).toEqual([{ context: "of 2", index: 3 }]);
  });

  it("is not answered by a leader that may have been replaced", () => {
    const network = new Network([1, 2, 3]);
    network.elect(1);
    network.isolate(1);
    network.node(1).readIndex("a");
    network.settle();
    expect(network.member(1).reads).toEqual([]);
    network.heal();
    network.tick(1);
    expect(network.member(1).reads).toHaveLength(1);
  });

  it("waits until an entry of the leader's own term is committed", () => {
    const member = follower({ preVote: false });
    const { node } = member;
    node.step(append(2, [1, 1], [2]));
    node.step({ type: "timeout-now", from: 2, to: 1, term: 2 });
    const response = { from: 3, to: 1, term: 3 } as const;
    node.step({ ...response, type: "vote-response", granted: true, commit: 1, commitTerm: 1 });
    node.readIndex("a");
    const heartbeats = () => member.processReady().filter(({ type }) => type === "heartbeat");
    expect(heartbeats()).toEqual([]);
    node.step({ ...response, type: "append-response", index: 3 });
    expect(heartbeats()).toMatchObject([{ context: "1" }, { context: "1" }]);
    node.step({ ...response, type: "heartbeat-response", context: "1" });
    member.processReady();
    expect(member.reads).toEqual([{ context: "a", index: 3 }]);
  });

  it("shares a heartbeat round with the reads of the same Ready, but not with later ones", () => {
    const network = new Network([1, 2, 3]);
    network.elect(1);
    const { node } = network.member(1);
    for (const context of ["a", "b"]) node.readIndex(context);
    expect(node.ready().messages).toHaveLength(2);
    node.advance();
    node.readIndex("c");
    node.step({ type: "heartbeat-response", from: 2, to: 1, term: 1, context: "1" });
    expect(node.ready().readStates.map(({ context }) => context)).toEqual(["a", "b"]);
  });

  it("needs no heartbeat round when the leader is the only voter", () => {
    const network = new Network([1]);
    network.elect(1);
    network.node(1).readIndex("a");
    network.settle();
    expect(network.member(1).reads).toEqual([{ context: "a", index: 2 }]);
  });
});
