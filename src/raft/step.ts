/** Where a message goes: first the terms are brought together, then the role decides who hears it. */
import { checkMessage } from "./check.ts";
import { hearVote, hearVoteRequest, learnCommit, takeOver } from "./election.ts";
import { hearAppend, hearHeartbeat, hearSnapshot } from "./follower.ts";
import { hearAppendResponse, hearHeartbeatResponse } from "./leader.ts";
import { take } from "./proposals.ts";
import { askToRead } from "./reading.ts";
import type { State } from "./state.ts";
import { beginTransfer } from "./transfer.ts";
import { type Message, none } from "./types.ts";

type FromLeader = Message & { readonly type: "append" | "heartbeat" | "snapshot" };

export function step(state: State, message: Message): void {
  checkMessage(message);
  // Answers of a member that was removed in the meantime: its term must not depose anybody.
  if (isAnswerOfMember(message) && !state.replicas.has(message.from)) return;
  if (message.type === "propose" || message.type === "read-index") {
    // From followers of any term: all that matters is who leads now. Not passed on again, or it might go in circles.
    if (state.role === "leader") hearRequest(state, message);
  } else if (message.term < state.term) {
    answerLate(state, message);
  } else if (message.term === state.term || beginsTerm(state, message)) {
    hear(state, message);
  }
}

/** Not the answer to a read: that is a leader's, whom a follower that is behind may not know as a member yet. */
function isAnswerOfMember({ type }: Message): boolean {
  return type.endsWith("-response") && type !== "read-index-response";
}

function hearRequest(state: State, message: Message & { readonly type: "propose" | "read-index" }): void {
  if (message.type === "propose") take(state, message.entries);
  else askToRead(state, { from: message.from, context: message.context });
}

/** A higher term ends what this member was doing (paper §5.1). False for a vote request that is not even answered. */
function beginsTerm(state: State, message: Message): boolean {
  if (message.type === "vote" || message.type === "pre-vote") {
    // Who has heard its leader lately does not help to depose it (dissertation §4.2.3), unless the leader wants it.
    const hasLeader = state.leader !== none && state.sinceElection < state.settings.electionTicks;
    if (state.settings.checkQuorum && hasLeader && !message.transfer) {
      if (message.type === "pre-vote") state.early = message;
      return false;
    }
  }
  // A pre-vote's term has not begun, nor has that of a "yes" to it.
  const isOnlyAsked = message.type === "pre-vote" || (message.type === "pre-vote-response" && message.granted);
  if (!isOnlyAsked) state.follow(message.term, isFromLeader(message) ? message.from : none);
  return true;
}

/**
 * Where votes are ignored or asked for beforehand, a member whose term is higher can neither follow the leader nor depose
 * it. So it tells its term.
 */
function answerLate(state: State, { type, from }: Message): void {
  const { checkQuorum, preVote } = state.settings;
  if ((type === "append" || type === "heartbeat") && (checkQuorum || preVote)) {
    state.send(from, { type: "append-response", index: 0 });
  } else if (type === "pre-vote") {
    state.send(from, { type: "pre-vote-response", granted: false, ...state.log.committed });
  }
}

function hear(state: State, message: Message): void {
  if ("commitTerm" in message) learnCommit(state, message.commit, message.commitTerm);
  if (message.type === "vote" || message.type === "pre-vote") hearVoteRequest(state, message);
  else if (isFromLeader(message)) hearLeader(state, message);
  else if (state.role === "leader") hearAsLeader(state, message);
  else if (state.role === "follower") hearAsFollower(state, message);
  else hearAsCandidate(state, message);
}

function isFromLeader(message: Message): message is FromLeader {
  return message.type === "append" || message.type === "heartbeat" || message.type === "snapshot";
}

/** Its sender leads this term: an election is over, and a follower waits again (paper §5.2). */
function hearLeader(state: State, message: FromLeader): void {
  if (state.role === "leader") return;
  if (state.role !== "follower") state.follow(state.term, message.from);
  // It was held for dead, and those who take turns to succeed it wait for less than a heartbeat takes.
  else if (state.isHeir) state.drawTimeout();
  state.leader = message.from;
  state.sinceElection = 0;
  if (message.type === "append") hearAppend(state, message);
  else if (message.type === "heartbeat") hearHeartbeat(state, message);
  else hearSnapshot(state, message.from, message.snapshot);
}

function hearAsLeader(state: State, message: Message): void {
  if (message.type === "transfer-leader") beginTransfer(state, message.target);
  const replica = state.replicas.get(message.from);
  if (replica && message.type === "append-response") hearAppendResponse(state, replica, message);
  if (replica && message.type === "heartbeat-response") hearHeartbeatResponse(state, replica, message.context);
}

function hearAsFollower(state: State, message: Message): void {
  if (message.type === "timeout-now") takeOver(state);
  else if (message.type === "read-index-response") {
    state.readStates.push({ context: message.context, index: message.index });
  }
}

function hearAsCandidate(state: State, message: Message): void {
  const awaited = state.role === "candidate" ? "vote-response" : "pre-vote-response";
  if (message.type === awaited) hearVote(state, message.from, message.granted);
}
