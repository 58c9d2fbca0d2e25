import { describe, expect, it } from "vitest";
import { MemoryLog } from "../../../../src/cluster/raft/log/memory-log.ts";
import type { RaftOptions } from "../../../../src/cluster/raft/types.ts";
import { invalidField } from "../../../support/error-matchers.ts";
import { append, bytes, conf, follower, Member, Network } from "./in-memory-network.ts";

/** Creates a leader whose two followers' responses are dropped. */
function leaderWithoutResponses(overrides: Partial<RaftOptions>) {
  const network = new Network([1, 2, 3], overrides);
  network.elect(1);
  network.shouldDeliver = ({ from }) => from === 1;
  const { node } = network.member(1);
  return { network, node };
}

describe("limits", () => {
  it("the in-flight messages to an unresponsive follower", () => {
    const { network, node } = leaderWithoutResponses({ inflightMax: 3 });
    let sent = 0;
    network.shouldDeliver = ({ from, to, type }) => {
      if (to === 2 && type === "append") sent++;
      return from === 1;
    };
    for (let i = 0; i < 10; i++) network.propose(1, "a");
    expect(sent).toBe(3);
    network.heal();
    network.tick(1, 2);
    expect(node.status().progress[1]?.match).toBe(12);
  });

  it("the in-flight bytes to an unresponsive follower", () => {
    const { network, node } = leaderWithoutResponses({ inflightBytesMax: 1000 });
    for (let i = 0; i < 10; i++) network.propose(1, "a".repeat(400));
    // Three messages of 424 bytes each reach the limit.
    expect(node.status().progress[1]?.next).toBe(6);
  });

  it("the size of a message, except for a single larger entry", () => {
    const { network, node } = leaderWithoutResponses({ messageBytesMax: 100, inflightMax: 1 });
    for (const size of [10, 10, 10, 500, 10]) network.propose(1, "a".repeat(size));
    const counts: number[] = [];
    network.shouldDeliver = (message) => {
      if (message.type === "append" && message.to === 2 && message.entries.length > 0)
        counts.push(message.entries.length);
      return true;
    };
    network.tick(1, 2);
    expect(counts).toEqual([2, 1, 1]);
    expect(node.status().commit).toBe(7);
  });

  it("uncommitted proposals", () => {
    const { network, node } = leaderWithoutResponses({ uncommittedBytesMax: 10 });
    expect([6, 6, 4].map((size) => node.propose(bytes("a".repeat(size))))).toEqual([undefined, "too-much", undefined]);
    network.heal();
    network.tick(1, 2);
    expect(node.propose(bytes("aaaaaa"))).toBeUndefined();
  });

  it("proposals being forwarded to the leader", () => {
    const network = new Network([1, 2, 3], { uncommittedBytesMax: 10 });
    network.elect(1);
    const { node } = network.member(2);
    expect([6, 6].map((size) => node.propose(bytes("a".repeat(size))))).toEqual([undefined, "too-much"]);
    network.settle();
    expect(node.propose(bytes("aaaaaa"))).toBeUndefined();
  });

  it("the committed entries in one Ready", () => {
    const { node } = follower({ committedBytesMax: 60 });
    node.step(append(2, [1, 1], [2, 2, 2, 2, 2], 6));
    expect(node.ready().committed.map(({ index }) => index)).toEqual([2, 3]);
    node.advance();
    expect(node.hasReady()).toBe(true);
  });

  it("outgoing messages that the driver has not collected", () => {
    const { node } = follower();
    for (let i = 0; i < 70_000; i++) node.step({ type: "heartbeat", from: 2, to: 1, term: 2, commit: 0 });
    expect(node.ready().messages).toHaveLength(65_536);
  });

  it("pending reads", () => {
    const { node } = leaderWithoutResponses({});
    const rejections = Array.from({ length: 65_537 }, (_, i) => node.readIndex(String(i)));
    expect([rejections.indexOf("too-much"), rejections.at(-2)]).toEqual([65_536, undefined]);
  });
});

describe("option validation", () => {
  const start = (overrides: Partial<RaftOptions>) => () => new Member(1, new MemoryLog(conf([1])), overrides);

  it("rejects invalid values and names the field", () => {
    expect(start({ heartbeatTicks: 10 })).toThrow(invalidField("electionTicks", "heartbeatTicks"));
    expect(start({ inflightMax: 0 })).toThrow(invalidField("inflightMax", 0));
    expect(start({ id: 1.5 })).toThrow(invalidField("id", 1.5));
  });

  it("rejects an initial membership that later members could not receive", () => {
    class Bare extends MemoryLog {
      override initialState() {
        return { ...super.initialState(), conf: conf([1, 2, 3]) };
      }
    }
    expect(() => new Member(1, new Bare(), {})).toThrow(invalidField("storage"));
  });
});

describe("a step", () => {
  it("does not scan a long log to reject an append", () => {
    const lookups = [1_000, 100_000].map((length) => {
      const log = new CountingLog(conf([1, 2, 3]));
      log.append(Array.from({ length }, (_, i) => ({ type: "normal", index: i + 2, term: 2, data: new Uint8Array() })));
      const { node } = new Member(1, log, {});
      log.termLookups = 0;
      node.step(append(9, [length + 50, 7], []));
      node.step(append(9, [length + 1, 1], []));
      return log.termLookups;
    });
    expect(lookups[1]).toBeLessThan(100);
  });
});

class CountingLog extends MemoryLog {
  termLookups = 0;

  override term(index: number): number {
    this.termLookups++;
    return super.term(index);
  }
}
