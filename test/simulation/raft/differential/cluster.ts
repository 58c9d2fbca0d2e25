// Our side of the comparison: members that run the Raft core, and a network that retains every message.
import type { MemberId, Message, Refusal } from "../../../../src/cluster/raft/types.ts";
import { Member, type MemberOutput } from "../in-memory-member.ts";
import type { Event } from "./event.ts";
import {
  commitHints,
  type Hints,
  hintsFor,
  isComparableEvent,
  isComparableMessage,
  isForwardingLimit,
} from "./known-differences.ts";

const noOutput: MemberOutput = { messages: [], reads: [], committed: [] };
const encoder = new TextEncoder();

/** Identifies a sent message, so that an event can deliver it. */
export interface SentMessage {
  readonly from: MemberId;
  readonly to: MemberId;
  readonly op: "deliver" | "deliver-read";
  readonly number: number;
}

export class Cluster {
  readonly members = new Map<MemberId, Member>();
  readonly sentMessages: SentMessage[] = [];
  readonly #sent = new Map<string, Message[]>();
  readonly #reads = new Set<string>();
  #timeoutJitter = 0;
  #electionAfter = 0;

  sent(from: MemberId, to: MemberId, op: SentMessage["op"]): readonly Message[] {
    return this.#sent.get(`${op} ${from} ${to}`) ?? [];
  }

  /** Returns undefined if the event does not apply, for example because shrinking removed an earlier one. */
  apply(event: Event): { hints: Hints; output: MemberOutput; refusal: Refusal | undefined } | undefined {
    this.#timeoutJitter = event.timeoutJitter;
    this.#electionAfter = 0;
    if (event.op === "start") this.members.set(event.id, this.#start(event));
    const member = this.members.get(event.id);
    if (!member) return undefined;
    let hints: Hints = {};
    let refusal: Refusal | undefined;
    let output = noOutput;
    if (!isComparableEvent(member, event)) return undefined;
    if (event.op === "drain") {
      output = member.drain();
      for (const message of output.messages) this.#record(message);
    } else if (event.op === "deliver" || event.op === "deliver-read") {
      const message = this.sent(event.from, event.id, event.op)[event.number];
      if (!message || !isComparableMessage(member, message) || this.#isDuplicateRead(message)) return undefined;
      const before = member.node.status();
      hints = hintsFor(member, message);
      member.node.step(message);
      hints = { ...hints, ...commitHints(before, member.node.status(), message) };
    } else {
      refusal = applyEvent(member, event);
      if (isForwardingLimit(member, refusal)) return undefined;
    }
    // The oracle adopts our randomized election timeout.
    if (this.#electionAfter > 0) hints = { ...hints, electionAfter: this.#electionAfter };
    return { hints, output, refusal };
  }

  /** Duplicate reads are skipped, because their heartbeats cannot be distinguished from those of a tick. */
  #isDuplicateRead(message: Message): boolean {
    if (message.type !== "read-index") return false;
    const isDuplicate = this.#reads.has(message.context);
    this.#reads.add(message.context);
    return isDuplicate;
  }

  #start({ id, setting, bootstrap }: Event & { op: "start" }): Member {
    const random = (below: number) => {
      const value = Math.floor(this.#timeoutJitter * below);
      this.#electionAfter = setting.electionTicks + value;
      return value;
    };
    return new Member({ ...setting, id, random }, bootstrap && { ...bootstrap, data: new Uint8Array() });
  }

  #record(message: Message): void {
    const { from, to } = message;
    const op = message.type === "read-index-response" ? "deliver-read" : "deliver";
    const key = `${op} ${from} ${to}`;
    const list = this.#sent.get(key) ?? [];
    this.#sent.set(key, list);
    this.sentMessages.push({ from, to, op, number: list.length });
    list.push(message);
  }
}

function applyEvent(member: Member, event: Event): Refusal | undefined {
  const { node } = member;
  switch (event.op) {
    case "restart":
      member.restart();
      return undefined;
    case "tick":
      node.tick();
      return undefined;
    case "campaign":
      node.campaign();
      return undefined;
    case "propose":
      return node.propose(encoder.encode(event.data));
    case "propose-change":
      return node.proposeConfChange(event.change);
    case "read-index":
      // The result is ignored, because the oracle does not report whether a read was accepted.
      node.readIndex(event.context);
      return undefined;
    case "transfer":
      node.transferLeadership(event.target);
      return undefined;
    case "unreachable":
      node.reportUnreachable(event.target);
      return undefined;
    case "snapshot-sent":
      node.reportSnapshot(event.target, event.arrived);
      return undefined;
    case "compact":
      member.compact(event.index);
      return undefined;
    default:
      return undefined;
  }
}
