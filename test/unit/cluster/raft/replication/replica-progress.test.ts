import { describe, expect, it } from "vitest";
import { InflightWindow } from "../../../../../src/cluster/raft/replication/inflight-window.ts";
import { ReplicaProgress } from "../../../../../src/cluster/raft/replication/replica-progress.ts";

/** Creates the progress of a follower that has acknowledged entry 5, with entries up to 8 in flight. */
function replicating() {
  const replica = new ReplicaProgress(2, 6, false, new InflightWindow(4, 1000));
  replica.onAccepted(5);
  replica.next = 9;
  return replica;
}

describe("ReplicaProgress", () => {
  it("ignores delayed and duplicate responses", () => {
    const replica = replicating();
    expect([replica.onAccepted(5), replica.onAccepted(3), replica.onRejected(4, 2)]).toEqual([false, false, false]);
    expect(replica.progress).toMatchObject({ state: "replicate", match: 5, next: 9 });
  });

  it("probes from the match index after a rejection", () => {
    const replica = replicating();
    expect(replica.onRejected(8, 5)).toBe(true);
    expect(replica.progress).toMatchObject({ state: "probe", match: 5, next: 6 });
  });

  it("backs up by each rejection's hint, and ignores stale rejections", () => {
    const replica = new ReplicaProgress(2, 100, false, new InflightWindow(4, 1000));
    expect([replica.onRejected(99, 40), replica.next]).toEqual([true, 41]);
    expect([replica.onRejected(99, 20), replica.next]).toEqual([false, 41]);
    expect([replica.onRejected(40, 90), replica.next]).toEqual([true, 40]);
  });

  it("pauses after a snapshot is delivered, then probes from its index", () => {
    const replica = replicating();
    replica.becomeSnapshot(20);
    expect([replica.onAccepted(7), replica.state]).toEqual([true, "snapshot"]);
    replica.snapshotSent(true);
    expect([replica.next, replica.state, replica.paused]).toEqual([21, "probe", true]);
  });

  it("returns to the match index if the snapshot is not delivered", () => {
    const replica = replicating();
    replica.becomeSnapshot(20);
    replica.snapshotSent(false);
    expect(replica.next).toBe(6);
  });
});
