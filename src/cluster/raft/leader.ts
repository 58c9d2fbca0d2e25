/** The leader's handlers for ticks, responses and configuration changes. */

import { abortTransfer, continueTransfer } from "./leadership-transfer.ts";
import { tallyVotes } from "./quorum.ts";
import type { RaftState } from "./raft-state.ts";
import { completeReads, releaseReads } from "./reads/read-index.ts";
import {
  append,
  broadcastAppend,
  broadcastHeartbeat,
  maybeCommit,
  sendAppend,
} from "./replication/leader-replication.ts";
import type { ReplicaProgress } from "./replication/replica-progress.ts";
import { type ConfState, type Message, none } from "./types.ts";

export function becomeLeader(state: RaftState): void {
  state.reset(state.term, "leader");
  state.leader = state.id;
  state.replicas.get(state.id)?.becomeReplicate();
  // Assume that the inherited entries contain an unapplied membership change.
  state.pendingChangeIndex = state.log.lastIndex;
  // A leader learns the commit index only by committing an entry of its own term (paper §8), so append a no-op.
  append(state, [{ type: "normal", data: new Uint8Array() }]);
  broadcastAppend(state);
}

export function tickLeader(state: RaftState): void {
  state.heartbeatElapsed++;
  state.electionElapsed++;
  if (state.electionElapsed >= state.settings.electionTicks) {
    state.electionElapsed = 0;
    if (state.settings.checkQuorum) checkQuorum(state);
    // Abort a leadership transfer that has not completed within an election timeout (dissertation §3.10).
    abortTransfer(state);
  }
  if (state.role === "leader" && state.heartbeatElapsed >= state.settings.heartbeatTicks) {
    state.heartbeatElapsed = 0;
    broadcastHeartbeat(state);
  }
}

/** A leader without an active majority steps down, so that clients look for the new one (dissertation §6.2). */
function checkQuorum(state: RaftState): void {
  const active = (id: number) => id === state.id || state.replicas.get(id)?.recentlyActive === true;
  if (tallyVotes(state.conf, active) !== "won") state.becomeFollower(state.term, none);
  for (const replica of state.others) replica.recentlyActive = false;
}

export function handleAppendResponse(
  state: RaftState,
  replica: ReplicaProgress,
  message: Message & { type: "append-response" },
): void {
  replica.recentlyActive = true;
  const { reject } = message;
  if (reject) {
    const hint = state.log.findConflictByTerm(reject.hintIndex, reject.hintTerm);
    if (replica.onRejected(message.index, hint)) sendAppend(state, replica, true);
    return;
  }
  const wasPaused = replica.paused;
  if (!replica.onAccepted(message.index)) return;
  if (maybeCommit(state)) {
    releaseReads(state);
    broadcastAppend(state);
  } else if (wasPaused) {
    // The follower may have missed a commit index update while it was paused.
    sendAppend(state, replica, true);
  }
  // Fill the in-flight window. The loop ends because each message takes a slot.
  while (sendAppend(state, replica, false));
  continueTransfer(state, replica);
}

export function handleHeartbeatResponse(state: RaftState, replica: ReplicaProgress, context: string | undefined): void {
  replica.recentlyActive = true;
  replica.probed = false;
  // Free one slot, because a full window would never drain if its messages or responses were lost.
  if (replica.state === "replicate" && replica.window.full) replica.window.freeFirst();
  if (replica.match < state.log.lastIndex) sendAppend(state, replica, true);
  if (context === undefined) return;
  state.reads.acknowledge(replica.id, context);
  completeReads(state);
}

/** Switches to a new configuration. A membership change takes effect when it is applied, not when it is appended. */
export function reconfigure(state: RaftState, conf: ConfState): void {
  state.configure(conf);
  if (state.role !== "leader") return;
  if (!state.isVoter) {
    // This leader was removed and has already broadcast the commit, so it steps down (dissertation §4.2.2).
    state.becomeFollower(state.term, none);
    return;
  }
  if (maybeCommit(state)) {
    releaseReads(state);
    broadcastAppend(state);
  } else {
    for (const replica of state.others) sendAppend(state, replica, false);
  }
  completeReads(state);
  if (!state.replicas.has(state.transferee)) abortTransfer(state);
}
