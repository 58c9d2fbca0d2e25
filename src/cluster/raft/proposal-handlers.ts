/** Accepts, rejects and forwards proposals. */

import { payloadBytes } from "./log/entry-size.ts";
import { applyChange, isJoint } from "./membership-change.ts";
import type { RaftState } from "./raft-state.ts";
import { append, broadcastAppend } from "./replication/leader-replication.ts";
import { type ConfChange, none, type Proposal, type Refusal } from "./types.ts";

export function acceptProposals(state: RaftState, proposals: readonly Proposal[]): Refusal | undefined {
  // New entries could keep the transfer target from ever catching up (dissertation §3.10).
  if (state.transferee !== none) return "transferring";
  const changes = proposals.filter((proposal) => proposal.type === "conf-change");
  if (changes.length > 1 || changes.some(({ change }) => !canProposeChange(state, change))) return "change-pending";
  if (!append(state, proposals)) return "too-much";
  if (changes.length > 0) state.pendingChangeIndex = state.log.lastIndex;
  broadcastAppend(state);
  return undefined;
}

/** Forwards a follower's proposal to the leader. */
export function forwardProposal(state: RaftState, proposal: Proposal): Refusal | undefined {
  const bytes = payloadBytes(proposal);
  if (state.forwardedBytes > 0 && state.forwardedBytes + bytes > state.settings.uncommittedBytesMax) return "too-much";
  state.forwardedBytes += bytes;
  state.send(state.leader, { type: "propose", entries: [proposal] });
  return undefined;
}

/**
 * Allows one membership change at a time, because majorities overlap only between consecutive configurations
 * (dissertation §4.1). Throws `InvalidArgument` for an invalid change.
 */
function canProposeChange(state: RaftState, change: ConfChange): boolean {
  if (state.pendingChangeIndex > state.log.applied) return false;
  if (isJoint(state.conf) && change.steps.length > 0) return false;
  applyChange(state.conf, change);
  return true;
}

/** Proposes leaving an `autoLeave` joint configuration once it has been applied (dissertation §4.3). */
export function maybeLeaveJoint(state: RaftState): void {
  const { conf, log } = state;
  const isDue = isJoint(conf) && conf.autoLeave && state.pendingChangeIndex <= log.applied;
  if (state.role !== "leader" || !isDue || state.transferee !== none) return;
  acceptProposals(state, [{ type: "conf-change", change: { transition: "auto", steps: [] } }]);
}
