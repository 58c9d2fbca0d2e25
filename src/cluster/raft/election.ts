/** Leader election: requesting, granting and counting votes. */
import { becomeLeader } from "./leader.ts";
import { membersOf } from "./membership-change.ts";
import { tallyVotes } from "./quorum.ts";
import type { RaftState, VoteRequest } from "./raft-state.ts";
import { none } from "./types.ts";

export function tickElection(state: RaftState): void {
  state.electionElapsed++;
  if (state.electionElapsed < state.electionTimeout || !state.isVoter) return;
  state.electionElapsed = 0;
  campaign(state);
}

export function campaign(state: RaftState): void {
  if (!mayCampaign(state)) return;
  if (state.settings.preVote) becomePreCandidate(state);
  else becomeCandidate(state, false);
}

/** Two ticks keep consecutive candidates at least one full tick apart, even if their clocks are out of phase. */
const ticksPerTurn = 2;

/**
 * Starts a fast failover after the leader disconnects. All followers notice a crash at the same moment and would split
 * the vote, so they campaign in turn, ordered by ID. A live leader is safe, because followers that still hear from it
 * ignore pre-votes.
 */
export function handleLeaderLost(state: RaftState): void {
  if (state.role !== "follower" || state.leader === none) return;
  const successors = membersOf(state.conf).filter((id) => id !== state.leader && !state.conf.learners.includes(id));
  const turn = successors.indexOf(state.id);
  state.leader = none;
  // Answer a pre-vote from a member that noticed the failure first, so that it need not wait for its next turn.
  if (turn !== 0 && state.deferredPreVote) handleVoteRequest(state, state.deferredPreVote);
  state.deferredPreVote = undefined;
  if (turn < 0) return;
  state.electionTimeout = successors.length * ticksPerTurn;
  state.isFailingOver = true;
  state.electionElapsed = state.electionTimeout - turn * ticksPerTurn;
  if (turn > 0) return;
  state.electionElapsed = 0;
  campaign(state);
}

/** Campaigns without a pre-vote, because the leader itself requested the transfer (dissertation §3.10). */
export function handleTimeoutNow(state: RaftState): void {
  if (mayCampaign(state)) becomeCandidate(state, true);
}

function mayCampaign(state: RaftState): boolean {
  const { log, role } = state;
  return role !== "leader" && state.isVoter && !log.tail.snapshot && !hasUnappliedChange(state);
}

/**
 * Returns true if a committed membership change is not applied yet. Campaigning would then be unsafe, because the
 * outdated quorum might not overlap the current one.
 */
function hasUnappliedChange({ log, settings }: RaftState): boolean {
  let next = log.applied + 1;
  while (next <= log.commit) {
    const entries = log.entries(next, log.commit + 1, settings.committedBytesMax);
    if (entries.some(({ type }) => type === "conf-change")) return true;
    next += entries.length;
  }
  return false;
}

/**
 * Checks that a majority would vote before raising the term, so that a member returning from a partition does not
 * depose the leader (dissertation §9.6).
 */
function becomePreCandidate(state: RaftState): void {
  state.role = "pre-candidate";
  state.leader = none;
  state.votes.clear();
  requestVotes(state, "pre-vote", false);
}

function becomeCandidate(state: RaftState, transfer: boolean): void {
  state.reset(state.term + 1, "candidate");
  state.vote = state.id;
  requestVotes(state, "vote", transfer);
}

function requestVotes(state: RaftState, type: "vote" | "pre-vote", transfer: boolean): void {
  state.votes.set(state.id, true);
  if (tallyVotes(state.conf, (id) => state.votes.get(id)) === "won") {
    handleVoteWon(state);
    return;
  }
  const { lastIndex, lastTerm } = state.log;
  const term = type === "vote" ? state.term : state.term + 1;
  for (const { id, learner } of state.others) {
    if (!learner) state.send(id, { type, lastIndex, lastTerm, transfer, ...state.log.committed }, term);
  }
}

function handleVoteWon(state: RaftState): void {
  if (state.role === "pre-candidate") becomeCandidate(state, false);
  else becomeLeader(state);
}

/**
 * Grants at most one vote per term, and only to a candidate whose log is up to date (paper §5.2, §5.4.1). Learners vote
 * too, because they may have been promoted without knowing it yet.
 */
export function handleVoteRequest(state: RaftState, message: VoteRequest): void {
  const { from, type, term } = message;
  const isFree = state.vote === from || (state.vote === none && state.leader === none);
  // A pre-vote for a later term is not binding, so it can be granted to several candidates.
  const mayVote = isFree || (type === "pre-vote" && term > state.term);
  const granted = mayVote && state.log.isUpToDate(message.lastTerm, message.lastIndex);
  const responseType = type === "vote" ? "vote-response" : "pre-vote-response";
  state.send(from, { type: responseType, granted, ...state.log.committed }, granted ? term : state.term);
  if (!granted || type === "pre-vote") return;
  state.electionElapsed = 0;
  state.vote = from;
}

/**
 * Adopts another member's commit index if the local log has the same entry, since all earlier entries then match too
 * (paper §5.3).
 */
export function learnCommit(state: RaftState, commit: number, commitTerm: number): void {
  const { log, role } = state;
  if (role === "leader" || commit <= log.commit || !log.matches(commit, commitTerm)) return;
  log.commitTo(commit);
  // Abandon the campaign, because all votes of an election must be counted under one configuration.
  if (role !== "follower" && hasUnappliedChange(state)) state.becomeFollower(state.term, none);
}

export function handleVoteResponse(state: RaftState, from: number, granted: boolean): void {
  // Count only the first response from each member, because messages can be duplicated.
  if (!state.votes.has(from)) state.votes.set(from, granted);
  const result = tallyVotes(state.conf, (id) => state.votes.get(id));
  if (result === "won") handleVoteWon(state);
  else if (result === "lost") state.becomeFollower(state.term, none);
}
