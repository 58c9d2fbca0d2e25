/**
 * Quorum calculations. A joint configuration needs a majority of both the incoming and the outgoing voters
 * (dissertation §4.3). An empty voter set always agrees.
 */
import type { ConfState, MemberId } from "./types.ts";

type Voters = Pick<ConfState, "voters" | "outgoing">;

/** Returns the highest value that a majority has reached, or infinity if there are no voters. */
export function quorumValue(conf: Voters, getValue: (id: MemberId) => number): number {
  return Math.min(majorityValue(conf.voters, getValue), majorityValue(conf.outgoing, getValue));
}

export type VoteResult = "won" | "lost" | "open";

/** Returns the result of a vote. `vote` returns undefined for a member that has not responded. */
export function tallyVotes(conf: Voters, vote: (id: MemberId) => boolean | undefined): VoteResult {
  const halves = [tallyMajority(conf.voters, vote), tallyMajority(conf.outgoing, vote)];
  if (halves.includes("lost")) return "lost";
  return halves.includes("open") ? "open" : "won";
}

function majorityValue(ids: readonly MemberId[], getValue: (id: MemberId) => number): number {
  if (ids.length === 0) return Number.POSITIVE_INFINITY;
  let highest = 0;
  for (const id of ids) {
    const value = getValue(id);
    if (value > highest && isMajority(ids, (other) => getValue(other) >= value)) highest = value;
  }
  return highest;
}

function tallyMajority(ids: readonly MemberId[], vote: (id: MemberId) => boolean | undefined): VoteResult {
  if (ids.length === 0 || isMajority(ids, (id) => vote(id) === true)) return "won";
  return isMajority(ids, (id) => vote(id) !== false) ? "open" : "lost";
}

function isMajority(ids: readonly MemberId[], counts: (id: MemberId) => boolean): boolean {
  let count = 0;
  for (const id of ids) if (counts(id)) count++;
  return count * 2 > ids.length;
}
