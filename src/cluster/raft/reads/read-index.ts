/** Linearizable reads without an entry in the log (ReadIndex, dissertation §6.4). */

import type { RaftState } from "../raft-state.ts";
import { broadcastHeartbeat } from "../replication/leader-replication.ts";
import type { ConfirmedRead, Read } from "./pending-reads.ts";

/** Handles a read request on the leader. Returns false if too many reads are pending. */
export function requestRead(state: RaftState, read: Read): boolean {
  const { log, reads, term } = state;
  if (reads.full) return false;
  if (log.term(log.commit) === term) startRead(state, read);
  else reads.postpone(read);
  return true;
}

/** Starts the postponed reads once the leader has committed an entry of its own term. */
export function releaseReads(state: RaftState): void {
  for (const read of state.reads.takePostponed()) startRead(state, read);
}

function startRead(state: RaftState, read: Read): void {
  if (state.reads.add(read, state.log.commit)) broadcastHeartbeat(state);
  // A sole voter receives no heartbeat responses, so check for a quorum now.
  completeReads(state);
}

export function completeReads(state: RaftState): void {
  for (const read of state.reads.takeConfirmed(state.conf, state.id)) respond(state, read);
}

function respond(state: RaftState, { from, context, index }: ConfirmedRead): void {
  if (from === state.id) state.readStates.push({ context, index });
  else state.send(from, { type: "read-index-response", index, context });
}
