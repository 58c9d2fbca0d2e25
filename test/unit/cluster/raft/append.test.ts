import { describe, expect, it } from "vitest";
import { RaftLog } from "../../../../src/cluster/raft/log/raft-log.ts";
import { errorWith, invalidField } from "../../../support/error-matchers.ts";
import { append, entry, follower, termsOf } from "./in-memory-network.ts";

/** Creates a follower with entries 2 to 5 in terms 2, 2, 3 and 3, and commit index 3. */
function followerWithEntries() {
  const member = follower();
  member.node.step(append(3, [1, 1], [2, 2, 3, 3], 3));
  member.processReady();
  return member;
}

describe("a follower", () => {
  it("rejects entries unless the previous index and term match", () => {
    const member = followerWithEntries();
    member.node.step(append(4, [5, 2], [4]));
    member.node.step(append(4, [7, 3], [4]));
    expect(member.processReady()).toMatchObject([
      { index: 5, reject: { hintIndex: 3, hintTerm: 2 } },
      { index: 7, reject: { hintIndex: 5, hintTerm: 3 } },
    ]);
    expect(termsOf(member)).toEqual([1, 2, 2, 3, 3]);
  });

  it("overwrites its log from the first conflicting entry", () => {
    const member = followerWithEntries();
    member.node.step(append(4, [3, 2], [3, 4]));
    expect(member.processReady()).toMatchObject([{ index: 5 }]);
    expect(termsOf(member)).toEqual([1, 2, 2, 3, 4]);
  });

  it("does not truncate its log on a delayed or duplicate append", () => {
    const member = followerWithEntries();
    member.node.step(append(3, [3, 2], [3], 3));
    member.node.step(append(3, [1, 1], [2], 1));
    expect(member.processReady()).toMatchObject([{ index: 4 }, { index: 3 }]);
    expect([termsOf(member), member.node.status().commit]).toEqual([[1, 2, 2, 3, 3], 3]);
  });

  it("never overwrites committed entries", () => {
    const member = followerWithEntries();
    // No valid leader can send this, because a majority has a different entry at that index.
    member.node.step(append(4, [2, 2], [4, 4], 4));
    expect(member.processReady()).toMatchObject([{ index: 3 }]);
    expect(termsOf(member)).toEqual([1, 2, 2, 3, 3]);
    const log = new RaftLog(member.log, 3, 1);
    expect(() => log.maybeAppend(2, 2, [entry(3, 4)], 4)).toThrow(errorWith("DataLoss", {}, 3));
  });

  it("advances its commit index only to the last entry of the message", () => {
    const member = followerWithEntries();
    member.node.step(append(3, [3, 2], [3], 99));
    expect(member.node.status().commit).toBe(4);
  });
});

describe("a malformed message", () => {
  const heartbeat = { type: "heartbeat", from: 2, to: 1, term: 3, commit: 0 } as const;

  it.each([
    ["an unsafe integer", { ...heartbeat, term: 2 ** 53 }, "message.term"],
    ["a fractional index", { ...heartbeat, commit: 1.5 }, "message.commit"],
    ["a gap", { ...append(3, [1, 1], []), entries: [entry(3, 3)] }, "message.entries"],
    ["decreasing terms", append(3, [1, 1], [3, 2]), "message.entries"],
  ])("with %s is rejected without changing state", (_, message, field) => {
    const { node } = follower();
    expect(() => node.step(message)).toThrow(invalidField(field));
    expect([node.hasReady(), node.status().term]).toEqual([false, 0]);
  });
});
