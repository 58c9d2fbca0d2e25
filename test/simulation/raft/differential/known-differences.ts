// The known differences from version 3.4 of etcd's Raft library. Anything not handled here or in
// test/simulation/raft/oracle must match.
//
// - A removed leader steps down, and a former leader discards pending reads.
// - Conflict search skips whole terms, and late rejections are ignored.
// - Votes carry the commit index, and unapplied membership changes prevent campaigning.
// - Premature membership changes are rejected without a log entry. Leaving a joint configuration is an ordinary proposal.
// - Reads share heartbeat rounds.
// - Followers limit forwarded proposals and drop requests addressed to them as leader.
// - Snapshots are sent immediately, and also installed by outgoing and joining members.
import type { Message, Refusal, Status } from "../../../../src/cluster/raft/types.ts";
import type { Member } from "../in-memory-member.ts";
import type { Event } from "./event.ts";

/** Extra fields that are sent to the oracle with an event. */
export type Hints = Readonly<Record<string, unknown>>;

/** Returns false if both sides must skip the event, because it is invalid or triggers a known difference. */
export function isComparableEvent(member: Member, event: Event): boolean {
  const { node, log } = member;
  switch (event.op) {
    case "tick":
    case "campaign":
      return isUpToDate(member);
    case "compact":
      return log.firstIndex() <= event.index && event.index <= log.applied;
    case "propose-change": {
      // Outside a joint configuration, only our core accepts an empty change, as a no-op.
      const { role, conf } = node.status();
      return event.change.steps.length > 0 || (role === "leader" && conf.outgoing.length > 0);
    }
    default:
      return true;
  }
}

/** Returns false if delivering the message would trigger a known difference. */
export function isComparableMessage(member: Member, message: Message): boolean {
  switch (message.type) {
    case "timeout-now":
      return isUpToDate(member);
    case "append-response": {
      const isBeyondMatch = message.index > matchOf(member, message.from);
      // After a stale rejection, etcd 3.4 resends entries that the follower has acknowledged.
      if (message.reject) return isBeyondMatch;
      // If the follower needs a snapshot, etcd 3.4 waits for the next heartbeat to send it.
      return !isBeyondMatch || message.index >= member.log.firstIndex() - 1;
    }
    case "snapshot": {
      // etcd 3.4 ignores a snapshot in which the receiver is only an outgoing voter, or not yet a member.
      const { voters, learners } = message.snapshot.conf;
      return voters.includes(member.id) || learners.includes(member.id);
    }
    default:
      return true;
  }
}

/** Only our followers limit forwarded proposals. The rejection changes no state, so the event can be skipped. */
export function isForwardingLimit({ node }: Member, refusal: Refusal | undefined): boolean {
  return refusal === "too-much" && node.status().role !== "leader";
}

/** Unlike our core, etcd 3.4 lets a member campaign before it has applied a committed membership change. */
function isUpToDate({ node }: Member): boolean {
  const { commit, applied } = node.status();
  return commit === applied;
}

function matchOf({ node }: Member, id: number): number {
  return node.status().progress.find((progress) => progress.id === id)?.match ?? 0;
}

/** Returns the information that etcd 3.4's version of the message lacks. */
export function hintsFor({ log }: Member, message: Message): Hints {
  if (message.type === "read-index-response") return { ...message };
  if (message.type === "transfer-leader") return { target: message.target };
  if (message.type !== "append-response" || !message.reject) return {};
  // Our conflict search skips whole terms, whereas etcd 3.4 tries each index.
  const { hintIndex, hintTerm } = message.reject;
  let hint = Math.min(hintIndex, log.lastIndex());
  while (hint >= log.firstIndex() && log.term(hint) > hintTerm) hint--;
  return { hint };
}

/** Our vote messages carry the commit index and etcd 3.4's do not, so the oracle receives it as a hint. */
export function commitHints(before: Status, after: Status, message: Message): Hints {
  if (!("commitTerm" in message) || after.commit === before.commit) return {};
  const { commit, commitTerm } = message;
  const isOver = before.role !== "follower" && after.role === "follower" && after.term === before.term;
  return { learned: { commit, commitTerm, isOver } };
}

/** Clears the fields that etcd 3.4 omits or encodes differently. */
export function normalizeMessage(message: Message): Message {
  switch (message.type) {
    case "append-response":
      return message.reject ? { ...message, reject: { hintIndex: 0, hintTerm: 0 } } : message;
    case "heartbeat":
    case "heartbeat-response":
      return { ...message, context: undefined };
    case "propose":
    case "read-index":
      return { ...message, term: 0 };
    case "transfer-leader":
      return { ...message, target: 0 };
    default:
      return message;
  }
}
