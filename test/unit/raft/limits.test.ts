import { describe, expect, it } from "vitest";
import { MemoryLog, type RaftOptions } from "../../../src/raft/mod.ts";
import { append, bytes, conf, follower, Member, Network } from "./in-memory-network.ts";

/** Creates a leader whose two followers' responses are dropped. */
function unanswered(more: Partial<RaftOptions>) {
  const network = new Network([1, 2, 3], more);
  network.elect(1);
  network.passes = ({ from }) => from === 1;
  const { node } = network.member(1);
  return { network, node };
}

describe("limits", () => {
  it("the in-flight messages to an unresponsive follower", () => {
    const { network, node } = unanswered({ inflightMax: 3 });
    let sent = 0;
    network.passes = ({ from, to, type }) => {
      if (to === 2 && type === "append") sent++;
      return from === 1;
    };
    for (let at = 0; at < 10; at++) network.propose(1, "a");
    expect(sent).toBe(3);
    network.heal();
    network.tick(1, 2);
    expect(node.status().progress[1]?.match).toBe(12);
  });

  it("the in-flight bytes to an unresponsive follower", () => {
    const { network, node } = unanswered({ inflightBytesMax: 1000 });
    for (let at = 0; at < 10; at++) network.propose(1, "a".repeat(400));
    // Three messages of 424 bytes each reach the limit.
    expect(node.status().progress[1]?.next).toBe(6);
  });

  it("the size of a message, except for a single larger entry", () => {
    const { network, node } = unanswered({ messageBytesMax: 100, inflightMax: 1 });
    for (const size of [10, 10, 10, 500, 10]) network.propose(1, "a".repeat(size));
    const counts: number[] = [];
    network.passes = (message) => {
      if (message.type === "append" && message.to === 2 && message.entries.length > 0)
        counts.push(message.entries.length);
      return true;
    };
    network.tick(1, 2);
    expect(counts).toEqual([2, 1, 1]);
    expect(node.status().commit).toBe(7);
  });

  it("uncommitted proposals", () => {
    const { network, node } = unanswered({ uncommittedBytesMax: 10 });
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
    for (let at = 0; at < 70_000; at++) node.step({ type: "heartbeat", from: 2, to: 1, term: 2, commit: 0 });
    expect(node.ready().messages).toHaveLength(65_536);
  });

  it("pending reads", () => {
    const { node } = unanswered({});
    const refusals = Array.from({ length: 65_537 }, (_, at) => node.readIndex(String(at)));
    expect([refusals.indexOf("too-much"), refusals.at(-2)]).toEqual([65_536, undefined]);
  });
});

describe("settings", () => {
  const start = (more: Partial<RaftOptions>) => () => new Member(1, new MemoryLog(conf([1])), more);

  it("rejects invalid values and names the field", () => {
    expect(start({ heartbeatTicks: 10 })).toThrow(/^electionTicks: .*heartbeatTicks/);
    expect(start({ inflightMax: 0 })).toThrow(/^inflightMax: .*0/);
    expect(start({ id: 1.5 })).toThrow(/^id: .*1\.5/);
  });

  it("rejects an initial membership that later members could not receive", () => {
    class Bare extends MemoryLog {
      override initialState() {
        return { ...super.initialState(), conf: conf([1, 2, 3]) };
      }
    }
    expect(() => new Member(1, new Bare(), {})).toThrow(/^storage: /);
  });
});

describe("a step", () => {
  it("does not scan a long log to reject an append", () => {
    const looked = [1_000, 100_000].map((length) => {
      const log = new Counted(conf([1, 2, 3]));
      log.append(
        Array.from({ length }, (_, at) => ({ type: "normal", index: at + 2, term: 2, data: new Uint8Array() })),
      );
      const { node } = new Member(1, log, {});
      log.looks = 0;
      node.step(append(9, [length + 50, 7], []));
      node.step(append(9, [length + 1, 1], []));
      return log.looks;
    });
    expect(looked[1]).toBeLessThan(100);
  });
});

class Counted extends MemoryLog {
  looks = 0;

  override term(index: number): number {
    this.looks++;
    return super.term(index);
  }
}
