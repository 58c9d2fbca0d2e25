import { describe, expect, it } from "vitest";
import { bytes, conf, electionTicks, Network } from "./in-memory-network.ts";

describe("a leadership transfer", () => {
  it("completes immediately despite recent heartbeats", () => {
    const network = new Network([1, 2, 3]);
    network.elect(1);
    network.node(1).transferLeadership(3);
    network.settle();
    expect(network.node(3).status()).toMatchObject({ role: "leader", term: 2 });
    expect(network.node(1).status()).toMatchObject({ role: "follower", leader: 3 });
  });

  it("can be requested on a follower", () => {
    const network = new Network([1, 2, 3]);
    network.elect(1);
    network.node(2).transferLeadership(2);
    network.settle();
    expect(network.leaders()).toEqual([2]);
  });

  it("catches the target up first, and rejects proposals meanwhile", () => {
    const network = new Network([1, 2, 3]);
    network.elect(1);
    network.shouldDeliver = ({ to, type }) => to !== 3 || type !== "append";
    network.propose(1, "a");
    network.node(1).transferLeadership(3);
    network.settle();
    expect(network.node(1).propose(bytes("b"))).toBe("transferring");
    network.heal();
    network.tick(1, 2);
    expect([network.leaders(), network.member(3).applied]).toEqual([[3], ["a"]]);
  });

  it("is aborted after an election timeout", () => {
    const network = new Network([1, 2, 3]);
    network.elect(1);
    network.isolate(3);
    network.tick(1, electionTicks / 2);
    network.node(1).transferLeadership(3);
    network.tick(1, electionTicks - 1);
    expect(network.node(1).status().transferee).toBe(3);
    network.tick(1);
    expect(network.node(1).propose(bytes("a"))).toBeUndefined();
  });

  it("is ignored for a learner, a non-member or the leader itself", () => {
    const network = new Network([1, 2, 3, 4], {}, conf([1, 2, 3], { learners: [4] }));
    network.elect(1);
    for (const id of [4, 5, 1]) {
      network.node(1).transferLeadership(id);
      expect(network.node(1).status().transferee).toBe(0);
    }
  });
});
