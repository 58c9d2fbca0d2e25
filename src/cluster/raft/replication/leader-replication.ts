/** Log replication and commit index advancement on the leader. */

import { entryBytes, payloadBytes } from "../log/entry-size.ts";
import { quorumValue } from "../quorum.ts";
import type { RaftState } from "../raft-state.ts";
import type { Entry, Proposal } from "../types.ts";
import type { ReplicaProgress } from "./replica-progress.ts";

/**
 * Sends the next entries and returns whether it sent anything. An empty append still carries the commit index and
 * checks that the logs match.
 */
export function sendAppend(state: RaftState, replica: ReplicaProgress, sendIfEmpty: boolean): boolean {
  if (replica.paused) return false;
  const { log, settings } = state;
  const prevIndex = replica.next - 1;
  const prevTerm = log.term(prevIndex);
  // The follower needs compacted entries, so send a snapshot instead (paper §7).
  if (prevTerm === undefined) return sendSnapshot(state, replica);
  const entries = log.entries(replica.next, log.lastIndex + 1, settings.messageBytesMax);
  const last = entries.at(-1);
  if (!last && !sendIfEmpty) return false;
  state.send(replica.id, { type: "append", prevIndex, prevTerm, entries, commit: log.commit });
  if (!last) return true;
  if (replica.state === "probe") {
    replica.probed = true;
  } else {
    // Pipeline: advance without waiting for the response (dissertation §10.2.1).
    replica.next = last.index + 1;
    replica.window.add(
      last.index,
      entries.reduce((bytes, entry) => bytes + entryBytes(entry), 0),
    );
  }
  return true;
}

function sendSnapshot(state: RaftState, replica: ReplicaProgress): boolean {
  // Snapshots are large, so do not send one to a member that appears to be down.
  if (!replica.recentlyActive) return false;
  const snapshot = state.log.snapshot();
  if (!snapshot) return false;
  state.send(replica.id, { type: "snapshot", snapshot });
  replica.becomeSnapshot(snapshot.index);
  return true;
}

export function broadcastAppend(state: RaftState): void {
  for (const replica of state.others) sendAppend(state, replica, true);
}

export function broadcastHeartbeat(state: RaftState): void {
  const { context } = state.reads;
  for (const { id, match } of state.others) {
    // Cap the commit index at `match`, because the follower's later entries may come from another leader.
    const commit = Math.min(match, state.log.commit);
    state.send(id, { type: "heartbeat", commit, ...(context !== undefined && { context }) });
  }
}

/** Appends proposals to the leader's log. Returns false if they would exceed the limit on uncommitted bytes. */
export function append(state: RaftState, proposals: readonly Proposal[]): boolean {
  const bytes = proposals.reduce((sum, proposal) => sum + payloadBytes(proposal), 0);
  const waiting = state.uncommittedBytes;
  // Empty proposals are always accepted, and so is one of any size when nothing is uncommitted.
  if (waiting > 0 && bytes > 0 && waiting + bytes > state.settings.uncommittedBytesMax) return false;
  state.uncommittedBytes += bytes;
  const { log, term } = state;
  const next = log.lastIndex + 1;
  log.append(proposals.map((proposal, offset): Entry => ({ ...proposal, term, index: next + offset })));
  state.replicas.get(state.id)?.onAccepted(log.lastIndex);
  maybeCommit(state);
  return true;
}

/**
 * Commits the highest index stored by a majority, if that entry is from the current term. Older entries could still be
 * overwritten, so they commit only indirectly (paper §5.4.2). Returns true if the commit index advanced.
 */
export function maybeCommit(state: RaftState): boolean {
  const { log, term, conf, replicas } = state;
  const index = quorumValue(conf, (id) => replicas.get(id)?.match ?? 0);
  if (index <= log.commit || log.term(index) !== term) return false;
  log.commitTo(index);
  return true;
}
