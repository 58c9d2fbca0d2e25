/** Converts peer frames and Raft messages to and from protobuf. `path` is the field path to report in errors. */

import { create, type MessageInitShape } from "@bufbuild/protobuf";
import type { PeerLoad, PeerMember } from "../../../cluster/peer/admin-api-types.ts";
import type { Hello, PeerFrame } from "../../../cluster/peer/peer-protocol-types.ts";
import type {
  ConfChange,
  ConfState,
  Entry,
  MemberId,
  Message,
  Proposal,
  Snapshot,
} from "../../../cluster/raft/types.ts";
import { invalid } from "../../../errors.ts";
import { storeFormat } from "../../../storage/checkpoint/store-format.ts";
import { checkSameFormat } from "../conversion/check-same-format.ts";
import { requireField, toSafeInteger } from "../conversion/common-proto-messages.ts";
import * as wire from "../gen/agentmatic/v1/raft_pb.ts";

export function frameToWire(frame: PeerFrame): wire.ExchangeRequest {
  return create(wire.ExchangeRequestSchema, { frame: frameInit(frame) });
}

function frameInit(frame: PeerFrame): MessageInitShape<typeof wire.ExchangeRequestSchema>["frame"] {
  switch (frame.type) {
    case "hello": {
      const { id, boot, ...hello } = frame.hello;
      return { case: "hello", value: { ...hello, memberId: BigInt(id), boot: BigInt(boot), storeFormat } };
    }
    case "messages":
      return {
        case: "messages",
        value: { messages: frame.messages.map(messageToWire), loads: [...frame.loads].map(loadToWire) },
      };
    case "part": {
      const { message, data, last } = frame;
      return { case: "snapshot", value: { data, last, ...(message && { message: messageToWire(message) }) } };
    }
  }
}

/** Skips unknown frame types. Throws `InvalidArgument` for an invalid field. */
export function frameFromWire({ frame }: wire.ExchangeRequest): readonly PeerFrame[] {
  switch (frame.case) {
    case "hello":
      checkSameFormat("peer", frame.value.storeFormat);
      return [{ type: "hello", hello: helloFromWire(frame.value) }];
    case "messages": {
      const messages = frame.value.messages.flatMap((message, at) => messageFromWire(`messages[${at}]`, message) ?? []);
      return [{ type: "messages", messages, loads: new Map(frame.value.loads.map(loadFromWire)) }];
    }
    case "snapshot": {
      const { data, last } = frame.value;
      const message = frame.value.message && messageFromWire("snapshot.message", frame.value.message);
      if (message && message.type !== "snapshot")
        throw invalid("snapshot.message", `must be a snapshot message, got "${message.type}"`);
      return [{ type: "part", data, last, ...(message && { message }) }];
    }
    default:
      return [];
  }
}

function helloFromWire({ cluster, zone, memberId, address, disk, boot }: wire.PeerHello): Hello {
  return {
    cluster,
    zone,
    address,
    disk,
    id: toSafeInteger("hello.member_id", memberId),
    boot: toSafeInteger("hello.boot", boot),
  };
}

function loadToWire([id, load]: readonly [MemberId, PeerLoad]): MessageInitShape<typeof wire.MemberLoadSchema> {
  return { memberId: BigInt(id), ...load };
}

function loadFromWire({ memberId, active, slots, queued }: wire.MemberLoad): [MemberId, PeerLoad] {
  return [toSafeInteger("loads.member_id", memberId), { active, slots, queued }];
}

function messageToWire(message: Message): wire.RaftMessage {
  const sent = { from: BigInt(message.from), to: BigInt(message.to), term: BigInt(message.term) };
  return create(wire.RaftMessageSchema, { ...sent, body: bodyToWire(message) });
}

function bodyToWire(message: Message): MessageInitShape<typeof wire.RaftMessageSchema>["body"] {
  switch (message.type) {
    case "append":
      return {
        case: "append",
        value: {
          prevIndex: BigInt(message.prevIndex),
          prevTerm: BigInt(message.prevTerm),
          entries: message.entries.map((entry) => ({ term: BigInt(entry.term), content: contentToWire(entry) })),
          commit: BigInt(message.commit),
        },
      };
    case "append-response": {
      const { index, reject } = message;
      const hints = reject && { hintIndex: BigInt(reject.hintIndex), hintTerm: BigInt(reject.hintTerm) };
      return { case: "appendResponse", value: { index: BigInt(index), ...(hints && { reject: hints }) } };
    }
    case "vote":
    case "pre-vote": {
      const { lastIndex, lastTerm, transfer } = message;
      const value = { lastIndex: BigInt(lastIndex), lastTerm: BigInt(lastTerm), transfer, ...committedToWire(message) };
      return { case: message.type === "vote" ? "vote" : "preVote", value };
    }
    case "vote-response":
      return { case: "voteResponse", value: { granted: message.granted, ...committedToWire(message) } };
    case "pre-vote-response":
      return { case: "preVoteResponse", value: { granted: message.granted, ...committedToWire(message) } };
    case "heartbeat":
      return { case: "heartbeat", value: { commit: BigInt(message.commit), ...contextOf(message) } };
    case "heartbeat-response":
      return { case: "heartbeatResponse", value: contextOf(message) };
    case "snapshot":
      return { case: "snapshot", value: snapshotToWire(message.snapshot) };
    case "propose":
      return {
        case: "propose",
        value: { entries: message.entries.map((entry) => ({ content: contentToWire(entry) })) },
      };
    case "read-index":
      return { case: "readIndex", value: { context: message.context } };
    case "read-index-response":
      return { case: "readIndexResponse", value: { index: BigInt(message.index), context: message.context } };
    case "transfer-leader":
      return { case: "transferLeader", value: { target: BigInt(message.target) } };
    case "timeout-now":
      return { case: "timeoutNow", value: {} };
  }
}

/** Returns undefined for an unknown message type, which Raft tolerates like a lost message. */
function messageFromWire(path: string, message: wire.RaftMessage): Message | undefined {
  const number = (field: string, value: bigint) => toSafeInteger(`${path}.${field}`, value);
  const sent = { from: number("from", message.from), to: number("to", message.to), term: number("term", message.term) };
  const { body } = message;
  switch (body.case) {
    case "append": {
      const { prevTerm, commit } = body.value;
      const prevIndex = number("prev_index", body.value.prevIndex);
      const entries = body.value.entries.map(({ term, content }, at): Entry => {
        const position = { term: number("entries.term", term), index: prevIndex + 1 + at };
        return { ...position, ...contentFromWire(`${path}.entries[${at}]`, content) };
      });
      const positions = { prevIndex, prevTerm: number("prev_term", prevTerm), commit: number("commit", commit) };
      return { ...sent, type: "append", ...positions, entries };
    }
    case "appendResponse": {
      const { index, reject } = body.value;
      const hint = reject && {
        hintIndex: number("hint_index", reject.hintIndex),
        hintTerm: number("hint_term", reject.hintTerm),
      };
      return { ...sent, type: "append-response", index: number("index", index), ...(hint && { reject: hint }) };
    }
    case "vote":
    case "preVote": {
      const { lastIndex, lastTerm, transfer } = body.value;
      const last = { lastIndex: number("last_index", lastIndex), lastTerm: number("last_term", lastTerm) };
      const type = body.case === "vote" ? "vote" : "pre-vote";
      return { ...sent, type, ...last, transfer, ...committedFromWire(path, body.value) };
    }
    case "voteResponse":
    case "preVoteResponse": {
      const type = body.case === "voteResponse" ? "vote-response" : "pre-vote-response";
      return { ...sent, type, granted: body.value.granted, ...committedFromWire(path, body.value) };
    }
    case "heartbeat":
      return { ...sent, type: "heartbeat", commit: number("commit", body.value.commit), ...contextOf(body.value) };
    case "heartbeatResponse":
      return { ...sent, type: "heartbeat-response", ...contextOf(body.value) };
    case "snapshot":
      return { ...sent, type: "snapshot", snapshot: snapshotFromWire(path, body.value) };
    case "propose": {
      const entries = body.value.entries.map(({ content }, at) => contentFromWire(`${path}.entries[${at}]`, content));
      return { ...sent, type: "propose", entries };
    }
    case "readIndex":
      return { ...sent, type: "read-index", context: body.value.context };
    case "readIndexResponse": {
      const { index, context } = body.value;
      return { ...sent, type: "read-index-response", index: number("index", index), context };
    }
    case "transferLeader":
      return { ...sent, type: "transfer-leader", target: number("target", body.value.target) };
    case "timeoutNow":
      return { ...sent, type: "timeout-now" };
    default:
      return undefined;
  }
}

interface Committed<Value> {
  readonly commit: Value;
  readonly commitTerm: Value;
}

function committedToWire({ commit, commitTerm }: Committed<number>): Committed<bigint> {
  return { commit: BigInt(commit), commitTerm: BigInt(commitTerm) };
}

function committedFromWire(path: string, { commit, commitTerm }: Committed<bigint>): Committed<number> {
  return {
    commit: toSafeInteger(`${path}.commit`, commit),
    commitTerm: toSafeInteger(`${path}.commit_term`, commitTerm),
  };
}

function contextOf({ context }: { readonly context?: string | undefined }): { readonly context?: string } {
  return context === undefined ? {} : { context };
}

function snapshotToWire({ index, term, conf }: Snapshot): MessageInitShape<typeof wire.RaftSnapshotSchema> {
  return {
    index: BigInt(index),
    term: BigInt(term),
    voters: conf.voters.map(BigInt),
    outgoing: conf.outgoing.map(BigInt),
    learners: conf.learners.map(BigInt),
    learnersNext: conf.learnersNext.map(BigInt),
    autoLeave: conf.autoLeave,
  };
}

function snapshotFromWire(path: string, message: wire.RaftSnapshot): Snapshot {
  const ids = (values: readonly bigint[]) => values.map((value) => toSafeInteger(`${path}.snapshot`, value));
  const conf: ConfState = {
    voters: ids(message.voters),
    outgoing: ids(message.outgoing),
    learners: ids(message.learners),
    learnersNext: ids(message.learnersNext),
    autoLeave: message.autoLeave,
  };
  const [index = 0, term = 0] = ids([message.index, message.term]);
  return { index, term, conf, data: new Uint8Array() };
}

type WireContent = MessageInitShape<typeof wire.RaftEntrySchema>["content"];

function contentToWire(entry: Proposal): WireContent {
  if (entry.type === "normal") return { case: "data", value: entry.data };
  const { transition, steps, context } = entry.change;
  const list = steps.map(({ type, id }) => ({ kind: stepKinds[type], memberId: BigInt(id) }));
  return { case: "change", value: { transition: transitions[transition], steps: list, ...(context && { context }) } };
}

function contentFromWire(path: string, content: wire.RaftEntry["content"]): Proposal {
  if (content.case === "data") return { type: "normal", data: content.value };
  const { transition, steps, context } = requireField(
    `${path}.change`,
    content.case === "change" ? content.value : undefined,
  );
  const change: ConfChange = {
    transition: lookUpName(path, transitions, transition),
    steps: steps.map(({ kind, memberId }) => ({
      type: lookUpName(path, stepKinds, kind),
      id: toSafeInteger(path, memberId),
    })),
    ...(context && { context }),
  };
  return { type: "conf-change", change };
}

const transitions: Readonly<Record<ConfChange["transition"], wire.ConfTransition>> = {
  auto: wire.ConfTransition.AUTO,
  "joint-implicit": wire.ConfTransition.JOINT_IMPLICIT,
  "joint-explicit": wire.ConfTransition.JOINT_EXPLICIT,
};
const stepKinds: Readonly<Record<ConfChange["steps"][number]["type"], wire.ConfStepKind>> = {
  "add-voter": wire.ConfStepKind.ADD_VOTER,
  "add-learner": wire.ConfStepKind.ADD_LEARNER,
  remove: wire.ConfStepKind.REMOVE,
};
const roles: Readonly<Record<PeerMember["role"], wire.MemberRole>> = {
  leader: wire.MemberRole.LEADER,
  voter: wire.MemberRole.VOTER,
  learner: wire.MemberRole.LEARNER,
  leaving: wire.MemberRole.LEAVING,
};

function lookUpName<Name extends string>(path: string, values: Readonly<Record<Name, number>>, value: number): Name {
  for (const name in values) if (values[name] === value) return name;
  throw invalid(path, `has the unknown value ${value}; the sender may run a newer version`);
}

export function memberToWire(member: PeerMember): wire.Member {
  const { id, address, role, process, load, behind } = member;
  return create(wire.MemberSchema, {
    memberId: BigInt(id),
    address,
    role: roles[role],
    ...process,
    ...(load && { load }),
    ...(behind === undefined ? {} : { behind: BigInt(behind) }),
  });
}

export function memberFromWire(path: string, message: wire.Member): PeerMember {
  const { memberId, address, role, coordinatorId, workerId, load, behind } = message;
  return {
    id: toSafeInteger(`${path}.member_id`, memberId),
    address,
    role: lookUpName(`${path}.role`, roles, role),
    ...(coordinatorId === "" ? {} : { process: { coordinatorId, workerId } }),
    ...(load && { load: { active: load.active, slots: load.slots, queued: load.queued } }),
    ...(behind === undefined ? {} : { behind: toSafeInteger(`${path}.behind`, behind) }),
  };
}
