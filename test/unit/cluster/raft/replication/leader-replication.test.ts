import { describe, expect, it } from "vitest";
import { Network } from "../in-memory-network.ts";

describe("replication", () => {
  it("applies the same entries in order on every member", () => {
    const network = new Network([1, 2, 3]);
    network.elect(1);
    for (const value of ["a", "b", "c"]) network.propose(1, value);
    expect([...network.members.values()].map(({ applied }) => applied)).toEqual(Array(3).fill(["a", "b", "c"]));
  });

  it("forwards a follower's proposal to the leader", () => {
    const network = new Network([1, 2, 3]);
    network.elect(1);
    network.propose(2, "a");
    expect(network.member(3).applied).toEqual(["a"]);
  });

  it("resends from the match index after a delivery failure", () => {
    const network = new Network([1, 2, 3]);
    network.elect(1);
    network.isolate(3);
    network.propose(1, "a");
    network.node(1).reportUnreachable(3);
    expect(network.node(1).status().progress[2]).toMatchObject({ state: "probe", match: 2, next: 3 });
    network.heal();
    network.propose(1, "b");
    expect(network.member(3).applied).toEqual(["a", "b"]);
  });

  it("continues without a minority, and catches it up afterward", () => {
    const network = new Network([1, 2, 3, 4, 5]);
    network.elect(1);
    network.isolate(4, 5);
    network.propose(1, "a");
    expect([network.member(2).applied, network.member(4).applied]).toEqual([["a"], []]);
    network.heal();
    network.tick(1, 2);
    expect(network.member(4).applied).toEqual(["a"]);
  });
});
