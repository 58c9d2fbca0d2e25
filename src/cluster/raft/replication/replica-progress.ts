/**
 * The leader's view of one member's replication progress.
 *
 * In `probe`, the leader sends one message at a time to find the last matching entry. In `replicate`, it pipelines
 * entries (dissertation §10.2.1). In `snapshot`, it sends no entries until the member has received a snapshot.
 */
import type { MemberId, Progress } from "../types.ts";
import type { InflightWindow } from "./inflight-window.ts";

export class ReplicaProgress implements Progress {
  readonly id: MemberId;
  learner: boolean;
  match = 0;
  next: number;
  state: Progress["state"] = "probe";
  /** True if the member has responded since the last quorum check. */
  recentlyActive: boolean;
  readonly window: InflightWindow;
  /** True while a probe is awaiting its response. */
  probed = false;
  #snapshotIndex = 0;

  constructor(id: MemberId, next: number, learner: boolean, window: InflightWindow) {
    this.id = id;
    this.next = next;
    this.learner = learner;
    this.window = window;
    // A new member has had no time to respond, so it must not count as inactive in the next quorum check.
    this.recentlyActive = true;
  }

  /** Resets the progress, because a new leader knows nothing about the other logs (paper §5.3). */
  reset(next: number): void {
    this.match = 0;
    this.next = next;
    this.recentlyActive = false;
    this.#enter("probe");
  }

  get paused(): boolean {
    if (this.state === "probe") return this.probed;
    return this.state === "snapshot" || this.window.full;
  }

  becomeProbe(): void {
    // The snapshot may have arrived without an acknowledgment, so probe from its index first.
    const next = Math.max(this.match, this.state === "snapshot" ? this.#snapshotIndex : 0) + 1;
    this.#enter("probe");
    this.next = next;
  }

  becomeReplicate(): void {
    this.#enter("replicate");
    // This also marks the leader itself as active, although it sends itself no responses.
    this.recentlyActive = true;
    this.next = this.match + 1;
  }

  becomeSnapshot(index: number): void {
    this.#enter("snapshot");
    this.#snapshotIndex = index;
  }

  /** Returns to probing after a snapshot, but pauses until its acknowledgment or the next heartbeat response. */
  snapshotSent(arrived: boolean): void {
    if (!arrived) this.#snapshotIndex = 0;
    this.becomeProbe();
    this.probed = true;
  }

  /** Records that the member has all entries up to `index`. Returns false for a stale or duplicate response. */
  onAccepted(index: number): boolean {
    this.next = Math.max(this.next, index + 1);
    if (index <= this.match) return false;
    this.match = index;
    this.probed = false;
    if (this.state === "replicate") this.window.freeUpTo(index);
    else if (this.state === "probe" || index >= this.#snapshotIndex) this.becomeReplicate();
    return true;
  }

  /**
   * Moves `next` back after a rejected append. `hint` is the last index at which the logs may match. Returns false for
   * a stale response.
   */
  onRejected(rejected: number, hint: number): boolean {
    if (this.state === "replicate") {
      if (rejected <= this.match) return false;
      this.becomeProbe();
      return true;
    }
    if (this.next - 1 !== rejected) return false;
    this.next = Math.max(Math.min(rejected, hint + 1), this.match + 1);
    this.probed = false;
    return true;
  }

  get progress(): Progress {
    const { id, match, next, state, recentlyActive, learner } = this;
    return { id, match, next, state, recentlyActive, learner };
  }

  #enter(state: Progress["state"]): void {
    this.state = state;
    this.probed = false;
    this.#snapshotIndex = 0;
    this.window.clear();
  }
}
