/** Dispatches an incoming message: first compares terms, then calls the handler for the current role. */

import { handleTimeoutNow, handleVoteRequest, handleVoteResponse, learnCommit } from "./election.ts";
import { handleAppend, handleHeartbeat, handleSnapshot } from "./follower.ts";
import { handleAppendResponse, handleHeartbeatResponse } from "./leader.ts";
import { beginTransfer } from "./leadership-transfer.ts";
import { acceptProposals } from "./proposal-handlers.ts";
import type { RaftState } from "./raft-state.ts";
import { requestRead } from "./reads/read-index.ts";
import { type Message, none } from "./types.ts";
import { validateMessage } from "./validate-message.ts";

type FromLeader = Message & { readonly type: "append" | "heartbeat" | "snapshot" };

export function step(state: RaftState, message: Message): void {
  validateMessage(message);
  // Ignore responses from removed members, whose higher term must not depose the leader.
  if (isMemberResponse(message) && !state.replicas.has(message.from)) return;
  if (message.type === "propose" || message.type === "read-index") {
    // Forwarded requests are valid in any term. They are never forwarded again, which prevents loops.
    if (state.role === "leader") handleForwardedRequest(state, message);
  } else if (message.term < state.term) {
    handleStaleTerm(state, message);
  } else if (message.term === state.term || handleHigherTerm(state, message)) {
    dispatch(state, message);
  }
}

/** Excludes read responses: they come from the leader, which a lagging follower may not know as a member yet. */
function isMemberResponse({ type }: Message): boolean {
  return type.endsWith("-response") && type !== "read-index-response";
}

function handleForwardedRequest(
  state: RaftState,
  message: Message & { readonly type: "propose" | "read-index" },
): void {
  if (message.type === "propose") acceptProposals(state, message.entries);
  else requestRead(state, { from: message.from, context: message.context });
}

/** Steps down on seeing a higher term (paper §5.1). Returns false if the message is a vote request to ignore. */
function handleHigherTerm(state: RaftState, message: Message): boolean {
  if (message.type === "vote" || message.type === "pre-vote") {
    // Ignore vote requests while the leader is active (dissertation §4.2.3), except during a leadership transfer.
    const hasLeader = state.leader !== none && state.electionElapsed < state.settings.electionTicks;
    if (state.settings.checkQuorum && hasLeader && !message.transfer) {
      if (message.type === "pre-vote") state.deferredPreVote = message;
      return false;
    }
  }
  // Pre-votes and granted pre-vote responses carry a future term, which must not be adopted.
  const isFutureTerm = message.type === "pre-vote" || (message.type === "pre-vote-response" && message.granted);
  if (!isFutureTerm) state.becomeFollower(message.term, isFromLeader(message) ? message.from : none);
  return true;
}

/**
 * Replies to a stale message with the current term. With pre-vote or check-quorum, a member with a higher term could
 * otherwise neither follow the leader nor replace it.
 */
function handleStaleTerm(state: RaftState, { type, from }: Message): void {
  const { checkQuorum, preVote } = state.settings;
  if ((type === "append" || type === "heartbeat") && (checkQuorum || preVote)) {
    state.send(from, { type: "append-response", index: 0 });
  } else if (type === "pre-vote") {
    state.send(from, { type: "pre-vote-response", granted: false, ...state.log.committed });
  }
}

function dispatch(state: RaftState, message: Message): void {
  if ("commitTerm" in message) learnCommit(state, message.commit, message.commitTerm);
  if (message.type === "vote" || message.type === "pre-vote") handleVoteRequest(state, message);
  else if (isFromLeader(message)) handleLeaderMessage(state, message);
  else if (state.role === "leader") stepLeader(state, message);
  else if (state.role === "follower") stepFollower(state, message);
  else stepCandidate(state, message);
}

function isFromLeader(message: Message): message is FromLeader {
  return message.type === "append" || message.type === "heartbeat" || message.type === "snapshot";
}

/** Accepts the sender as this term's leader, ending any campaign and resetting the election timer (paper §5.2). */
function handleLeaderMessage(state: RaftState, message: FromLeader): void {
  if (state.role === "leader") return;
  if (state.role !== "follower") state.becomeFollower(state.term, message.from);
  // The leader is alive after all. Restore the normal timeout, because the failover timeout can expire between
  // heartbeats.
  else if (state.isFailingOver) state.randomizeElectionTimeout();
  state.leader = message.from;
  state.electionElapsed = 0;
  if (message.type === "append") handleAppend(state, message);
  else if (message.type === "heartbeat") handleHeartbeat(state, message);
  else handleSnapshot(state, message.from, message.snapshot);
}

function stepLeader(state: RaftState, message: Message): void {
  if (message.type === "transfer-leader") beginTransfer(state, message.target);
  const replica = state.replicas.get(message.from);
  if (replica && message.type === "append-response") handleAppendResponse(state, replica, message);
  if (replica && message.type === "heartbeat-response") handleHeartbeatResponse(state, replica, message.context);
}

function stepFollower(state: RaftState, message: Message): void {
  if (message.type === "timeout-now") handleTimeoutNow(state);
  else if (message.type === "read-index-response") {
    state.readStates.push({ context: message.context, index: message.index });
  }
}

function stepCandidate(state: RaftState, message: Message): void {
  const awaited = state.role === "candidate" ? "vote-response" : "pre-vote-response";
  if (message.type === awaited) handleVoteResponse(state, message.from, message.granted);
}
