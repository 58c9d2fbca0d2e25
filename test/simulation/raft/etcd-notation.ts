// Formats Raft values in the notation of etcd's library, so that both projects' scenario files can be replayed.
import type {
  ConfChange,
  ConfState,
  Entry,
  Message,
  Progress,
  Proposal,
  Ready,
  Role,
  Snapshot,
} from "../../../src/cluster/raft/types.ts";

const decoder = new TextDecoder();

const steps = { "add-voter": "v", "add-learner": "l", remove: "r" } as const;

const roles: Readonly<Record<Role, string>> = {
  follower: "StateFollower",
  "pre-candidate": "StatePreCandidate",
  candidate: "StateCandidate",
  leader: "StateLeader",
};

const progressStates = { probe: "StateProbe", replicate: "StateReplicate", snapshot: "StateSnapshot" } as const;

const messageTypes: Readonly<Record<Message["type"], string>> = {
  append: "MsgApp",
  "append-response": "MsgAppResp",
  vote: "MsgVote",
  "vote-response": "MsgVoteResp",
  "pre-vote": "MsgPreVote",
  "pre-vote-response": "MsgPreVoteResp",
  heartbeat: "MsgHeartbeat",
  "heartbeat-response": "MsgHeartbeatResp",
  snapshot: "MsgSnap",
  propose: "MsgProp",
  "read-index": "MsgReadIndex",
  "read-index-response": "MsgReadIndexResp",
  "transfer-leader": "MsgTransferLeader",
  "timeout-now": "MsgTimeoutNow",
};

export function roleText(role: Role): string {
  return roles[role];
}

export function typeText({ type }: Message): string {
  return messageTypes[type];
}

/** `v4 l5 r1`: 4 becomes a voter, 5 a learner, 1 is removed. */
function changeText(change: ConfChange): string {
  return change.steps.map(({ type, id }) => ` ${steps[type]}${id}`).join("");
}

function proposalText(proposal: Proposal): string {
  if (proposal.type === "conf-change") return `EntryConfChange${changeText(proposal.change)}`;
  return `EntryNormal ${JSON.stringify(decoder.decode(proposal.data))}`;
}

export function entryText(entry: Entry): string {
  return `${entry.term}/${entry.index} ${proposalText(entry)}`;
}

/** A joint configuration is written `voters=(1 2 4)&&(1 2 3)`, with the incoming voters first. */
export function confText({ voters, outgoing, learners, learnersNext, autoLeave }: ConfState): string {
  const parts = [`voters=(${voters.join(" ")})`];
  if (outgoing.length > 0) parts[0] += `&&(${outgoing.join(" ")})`;
  if (learners.length > 0) parts.push(`learners=(${learners.join(" ")})`);
  if (learnersNext.length > 0) parts.push(`learners_next=(${learnersNext.join(" ")})`);
  if (autoLeave) parts.push("autoleave");
  return parts.join(" ");
}

function snapshotText({ index, term, conf }: Snapshot): string {
  const { voters, outgoing, learners, learnersNext, autoLeave } = conf;
  const lists = { Voters: voters, VotersOutgoing: outgoing, Learners: learners, LearnersNext: learnersNext };
  const text = Object.entries(lists).map(([name, ids]) => `${name}:[${ids.join(" ")}]`);
  return `Index:${index} Term:${term} ConfState:${text.join(" ")} AutoLeave:${autoLeave}`;
}

export function progressText({ id, match, next, state, recentlyActive, learner }: Progress): string {
  const marks = `${learner ? " learner" : ""}${recentlyActive ? "" : " inactive"}`;
  return `${id}: ${progressStates[state]} match=${match} next=${next}${marks}`;
}

export function messageText(message: Message): string {
  const { from, to, term } = message;
  return `${from}->${to} ${typeText(message)} Term:${term} Log:${logPositionText(message)}${payloadText(message)}`;
}

function logPositionText(message: Message): string {
  switch (message.type) {
    case "append":
      return `${message.prevTerm}/${message.prevIndex}`;
    case "append-response":
      return `${message.reject?.hintTerm ?? 0}/${message.index}`;
    case "vote":
    case "pre-vote":
      return `${message.lastTerm}/${message.lastIndex}`;
    case "read-index-response":
      return `0/${message.index}`;
    default:
      return "0/0";
  }
}

function payloadText(message: Message): string {
  switch (message.type) {
    case "append":
      return `${commitText(message.commit)}${listText(message.entries.map(entryText))}`;
    case "append-response":
      return message.reject ? ` Rejected (Hint: ${message.reject.hintIndex})` : "";
    case "vote":
    case "pre-vote":
      return message.transfer ? " Transfer" : "";
    case "vote-response":
    case "pre-vote-response":
      return message.granted ? "" : " Rejected (Hint: 0)";
    case "heartbeat":
      return commitText(message.commit);
    case "snapshot":
      return ` Snapshot: ${snapshotText(message.snapshot)}`;
    case "propose":
      return listText(message.entries.map(proposalText));
    case "read-index":
    case "read-index-response":
      return ` Context:${message.context}`;
    case "transfer-leader":
      return ` Target:${message.target}`;
    default:
      return "";
  }
}

function commitText(commit: number): string {
  return commit > 0 ? ` Commit:${commit}` : "";
}

function listText(entries: readonly string[]): string {
  return entries.length > 0 ? ` Entries:[${entries.join(", ")}]` : "";
}

export function readyText(ready: Ready): string {
  const { softState, hardState, readStates, entries, snapshot, committed, messages, mustSync } = ready;
  const lines = [`Ready MustSync=${mustSync}:`];
  if (softState) lines.push(`Lead:${softState.leader} State:${roles[softState.role]}`);
  if (hardState) {
    const vote = hardState.vote > 0 ? ` Vote:${hardState.vote}` : "";
    lines.push(`HardState Term:${hardState.term}${vote} Commit:${hardState.commit}`);
  }
  if (readStates.length > 0) {
    lines.push(`ReadStates ${readStates.map(({ context, index }) => `${context}@${index}`).join(" ")}`);
  }
  if (entries.length > 0) lines.push("Entries:", ...entries.map(entryText));
  if (snapshot) lines.push(`Snapshot ${snapshotText(snapshot)}`);
  if (committed.length > 0) lines.push("CommittedEntries:", ...committed.map(entryText));
  if (messages.length > 0) lines.push("Messages:", ...messages.map(messageText));
  return lines.length > 1 ? lines.join("\n") : "<empty Ready>";
}
