import { describe, expect, it } from "vitest";
import { applyChange } from "../../../../src/cluster/raft/membership-change.ts";
import type { ConfChange, ConfChangeStep, ConfState, Entry } from "../../../../src/cluster/raft/types.ts";
import { invalidBecause, invalidField } from "../../../support/error-matchers.ts";
import { bytes, conf, electionTicks, follower, Network } from "./in-memory-network.ts";

type StepShorthand = `${"+" | "~" | "-"}${number}`;
const types = { "+": "add-voter", "~": "add-learner", "-": "remove" } as const;

/** `+4` adds a voter, `~4` a learner, `-4` removes. */
function change(transition: ConfChange["transition"], ...steps: readonly StepShorthand[]): ConfChange {
  const full = steps.map((step): ConfChangeStep => ({ type: types[step[0] as "+"], id: Number(step.slice(1)) }));
  return { transition, steps: full };
}

describe("a membership change", () => {
  it.each<[string, ConfState, ConfChange, ConfState]>([
    ["adds a voter", conf([1, 2, 3]), change("auto", "+4"), conf([1, 2, 3, 4])],
    ["adds a learner", conf([1, 2, 3]), change("auto", "~4"), conf([1, 2, 3], { learners: [4] })],
    ["promotes a learner", conf([1, 2, 3], { learners: [4] }), change("auto", "+4"), conf([1, 2, 3, 4])],
    ["demotes a voter", conf([1, 2, 3]), change("auto", "~3"), conf([1, 2], { learners: [3] })],
    ["removes a voter", conf([1, 2, 3]), change("auto", "-3"), conf([1, 2])],
    [
      "with several steps begins a joint configuration",
      conf([1, 2, 3]),
      change("auto", "+4", "-3"),
      conf([1, 2, 4], { outgoing: [1, 2, 3], autoLeave: true }),
    ],
    [
      "defers a voter's demotion until the joint configuration ends",
      conf([1, 2, 3]),
      change("joint-explicit", "~3"),
      conf([1, 2], { outgoing: [1, 2, 3], learnersNext: [3] }),
    ],
    [
      "without steps ends a joint configuration",
      conf([1, 2], { outgoing: [1, 2, 3], learnersNext: [3], autoLeave: true }),
      change("auto"),
      conf([1, 2], { learners: [3] }),
    ],
    ["without steps does nothing outside a joint configuration", conf([1, 2]), change("auto"), conf([1, 2])],
  ])("%s", (_, before, confChange, after) => {
    expect(applyChange(before, confChange)).toEqual(after);
  });

  it("that leaves no voter is rejected before it is appended", () => {
    const network = new Network([1]);
    network.elect(1);
    expect(() => network.node(1).proposeConfChange(change("auto", "-1"))).toThrow(
      invalidBecause("change.steps", "no-voters"),
    );
    expect(() => network.node(1).proposeConfChange(change("auto", "+0"))).toThrow(invalidField("change.steps", 0));
    expect(network.node(1).status().lastIndex).toBe(2);
  });

  it("preserves the replication progress of the remaining members", () => {
    const network = new Network([1, 2, 3]);
    network.elect(1);
    network.isolate(2);
    network.node(1).proposeConfChange(change("auto", "~4"));
    network.settle();
    expect(network.node(1).status().progress[1]).toMatchObject({ id: 2, match: 2, state: "replicate" });
  });

  it("is rejected until the previous change is applied", () => {
    const network = new Network([1, 2, 3]);
    network.elect(1);
    const { node } = network.member(1);
    expect(node.proposeConfChange(change("auto", "~4"))).toBeUndefined();
    expect(node.proposeConfChange(change("auto", "~5"))).toBe("change-pending");
    network.settle();
    expect(node.proposeConfChange(change("auto", "~5"))).toBeUndefined();
  });

  it("is rejected while a previous leader's change may be pending", () => {
    const network = new Network([1, 2, 3]);
    network.elect(1);
    network.shouldDeliver = ({ type }) => type !== "append-response";
    network.node(1).proposeConfChange(change("auto", "~4"));
    network.settle();
    network.node(1).transferLeadership(2);
    network.node(2).step({ type: "timeout-now", from: 1, to: 2, term: 1 });
    network.settle();
    expect(network.node(2).status().role).toBe("leader");
    expect(network.node(2).proposeConfChange(change("auto", "~5"))).toBe("change-pending");
  });
});

describe("a member that has not applied a change yet", () => {
  it("does not campaign, because its outdated quorum might not overlap a newer one", () => {
    const { node } = follower();
    const entries = [{ type: "conf-change", index: 2, term: 1, change: change("auto", "+4") }] as const;
    node.step({ type: "append", from: 2, to: 1, term: 1, prevIndex: 1, prevTerm: 1, entries, commit: 2 });
    node.step({ type: "timeout-now", from: 2, to: 1, term: 1 });
    node.campaign();
    expect(node.status()).toMatchObject({ role: "follower", term: 1 });
  });
});

describe("a joint configuration", () => {
  it("requires both majorities until the leader explicitly ends it", () => {
    const network = new Network([1, 2, 3, 4, 5], {}, conf([1, 2, 3]));
    network.elect(1);
    network.node(1).proposeConfChange(change("joint-explicit", "+4", "+5", "-2"));
    network.settle();
    network.tick(1, 2);
    const joint = conf([1, 3, 4, 5], { outgoing: [1, 2, 3] });
    expect(network.member(4).conf).toEqual(joint);
    // The new voters have a majority without 2 and 3, but the old voters do not.
    network.isolate(2, 3);
    network.propose(1, "a");
    expect(network.member(1).applied).toEqual([]);
    network.heal();
    network.tick(1, 2);
    expect(network.member(1).applied).toEqual(["a"]);
    expect(network.node(1).proposeConfChange(change("auto", "+2"))).toBe("change-pending");
    network.node(1).proposeConfChange(change("auto"));
    network.settle();
    expect(network.member(4).conf).toEqual(conf([1, 3, 4, 5]));
  });

  it("ends automatically in joint-implicit mode, even after a leader change", () => {
    const network = new Network([1, 2, 3, 4, 5]);
    network.elect(1);
    const leaves = (entry: Entry) => entry.type === "conf-change" && entry.change.steps.length === 0;
    network.shouldDeliver = (message) => message.type !== "append" || !message.entries.some(leaves);
    network.node(1).proposeConfChange(change("joint-implicit", "~5"));
    network.settle();
    expect(network.member(2).conf.outgoing).toEqual([1, 2, 3, 4, 5]);
    network.isolate(1);
    for (const id of [2, 3, 4, 5]) network.node(id).leaderLost();
    network.settle();
    expect(network.member(2).conf).toEqual(conf([1, 2, 3, 4], { learners: [5] }));
  });
});

describe("a learner", () => {
  it("replicates the log, but does not campaign or count toward a quorum", () => {
    const network = new Network([1, 2, 3, 4], {}, conf([1, 2, 3], { learners: [4] }));
    network.elect(1);
    network.propose(1, "a");
    expect(network.member(4).applied).toEqual(["a"]);
    network.isolate(2, 3);
    network.propose(1, "b");
    expect(network.member(1).applied).toEqual(["a"]);
    network.tick(4, 3 * electionTicks);
    expect(network.node(4).status().role).toBe("follower");
  });
});

describe("a member that was removed", () => {
  it("cannot depose the leader with a late response from a higher term", () => {
    const network = new Network([1, 2, 3]);
    network.elect(1);
    network.node(1).proposeConfChange(change("auto", "-3"));
    network.settle();
    network.node(1).step({ type: "append-response", from: 3, to: 1, term: 9, index: 0 });
    expect(network.leaders()).toEqual([1]);
  });

  it("steps down as leader, and the others elect a new one", () => {
    const network = new Network([1, 2, 3]);
    network.elect(1);
    network.node(1).proposeConfChange(change("auto", "-1"));
    network.settle();
    expect(network.node(1).status()).toMatchObject({ role: "follower", leader: 0 });
    expect(network.node(1).propose(bytes("a"))).toBe("not-a-member");
    network.tick(2, electionTicks);
    network.tick(3, 2 * electionTicks);
    expect([network.leaders(), network.member(3).conf]).toEqual([[3], conf([2, 3])]);
  });

  it("does not block, despite its longer log, the election of a member that missed the removal", () => {
    const network = new Network([1, 2, 3]);
    network.elect(1);
    network.node(1).proposeConfChange(change("joint-explicit", "-1", "-2"));
    network.settle();
    // Member 3 receives the entry but never learns that it is committed.
    network.node(1).proposeConfChange(change("auto"));
    for (const value of ["a", "b"]) network.node(1).propose(bytes(value));
    const leaveIndex = network.node(1).status().lastIndex - 2;
    network.shouldDeliver = (message) =>
      message.to !== 3 ||
      (message.type === "append" && message.commit < leaveIndex && (message.entries.at(-1)?.index ?? 0) <= leaveIndex);
    network.settle();
    network.heal();
    expect([1, 3].map((id) => network.member(id).conf.outgoing)).toEqual([[], [1, 2, 3]]);
    network.tick(3, 4 * electionTicks);
    expect(network.leaders()).toEqual([3]);
  });
});
