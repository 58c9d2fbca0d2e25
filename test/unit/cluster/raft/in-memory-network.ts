/**
 * Drives Raft members in one process over a network that delivers immediately and in order. Time advances only through
 * `tick`, so the test decides which member times out first.
 */

import { MemoryLog } from "../../../../src/cluster/raft/log/memory-log.ts";
import { RaftNode } from "../../../../src/cluster/raft/raft-node.ts";
import type {
  ConfState,
  Entry,
  MemberId,
  Message,
  RaftOptions,
  ReadState,
  Ready,
} from "../../../../src/cluster/raft/types.ts";

export const electionTicks = 10;
const maxDeliveries = 100_000;

export function conf(voters: readonly MemberId[], rest: Partial<ConfState> = {}): ConfState {
  return { voters, outgoing: [], learners: [], learnersNext: [], autoLeave: false, ...rest };
}

export const text = (data: Uint8Array) => new TextDecoder().decode(data);
export const bytes = (value: string) => new TextEncoder().encode(value);

/** Builds options without jitter, so that an election starts after exactly `electionTicks`. */
export function options(id: MemberId, storage: MemoryLog, overrides: Partial<RaftOptions> = {}): RaftOptions {
  return { id, storage, electionTicks, heartbeatTicks: 1, random: () => 0, ...overrides };
}

/** A Raft node with a minimal driver. */
export class Member {
  readonly id: MemberId;
  readonly log: MemoryLog;
  readonly #overrides: Partial<RaftOptions>;
  node: RaftNode;
  conf: ConfState;
  /** The applied values, and a marker with the index of each installed snapshot. */
  readonly applied: string[] = [];
  readonly reads: ReadState[] = [];

  constructor(id: MemberId, log: MemoryLog, overrides: Partial<RaftOptions>) {
    this.id = id;
    this.log = log;
    this.#overrides = overrides;
    this.conf = log.initialState().conf;
    this.node = new RaftNode(options(id, log, overrides));
  }

  /** Processes the next `Ready` and returns the messages to send. */
  processReady(): readonly Message[] {
    const ready = this.node.ready();
    this.store(ready);
    this.apply(ready);
    this.node.advance();
    return ready.messages;
  }

  store({ snapshot, entries, hardState }: Ready): void {
    if (snapshot) this.log.applySnapshot(snapshot);
    this.log.append(entries);
    if (hardState) this.log.setHardState(hardState);
  }

  apply({ snapshot, committed, readStates }: Ready): void {
    if (snapshot) {
      this.conf = snapshot.conf;
      this.applied.push(`snapshot ${snapshot.index}`);
    }
    for (const entry of committed) this.#applyEntry(entry);
    this.reads.push(...readStates);
  }

  #applyEntry(entry: Entry): void {
    if (entry.type === "conf-change") this.conf = this.node.applyConfChange(entry.change);
    else if (entry.data.length > 0) this.applied.push(text(entry.data));
  }

  /** Discards volatile state. The entries after the snapshot will be applied again. */
  restart(): void {
    this.applied.length = 0;
    this.conf = this.log.initialState().conf;
    this.node = new RaftNode(options(this.id, this.log, this.#overrides));
  }

  snapshot(): void {
    const { applied } = this.node.status();
    this.log.createSnapshot(applied, this.conf, bytes("state"));
    this.log.compact(applied);
  }
}

export class Network {
  readonly members: ReadonlyMap<MemberId, Member>;
  /** Returns false to drop a message. */
  shouldDeliver: (message: Message) => boolean = () => true;
  readonly #queue: Message[] = [];

  constructor(ids: readonly MemberId[], overrides: Partial<RaftOptions> = {}, start: ConfState = conf(ids)) {
    // A member outside the initial configuration joins later, so it starts without one.
    const isInitialMember = (id: MemberId) => start.voters.includes(id) || start.learners.includes(id);
    this.members = new Map(
      ids.map((id) => [id, new Member(id, new MemoryLog(isInitialMember(id) ? start : undefined), overrides)]),
    );
  }

  member(id: MemberId): Member {
    const member = this.members.get(id);
    if (!member) throw new Error(`Unknown member ${id}`);
    return member;
  }

  node(id: MemberId): RaftNode {
    return this.member(id).node;
  }

  /** Makes this member the leader. */
  elect(id: MemberId): void {
    this.node(id).campaign();
    this.settle();
  }

  tick(id: MemberId, times = 1): void {
    for (let i = 0; i < times; i++) {
      this.node(id).tick();
      this.settle();
    }
  }

  propose(id: MemberId, value: string): void {
    const rejection = this.node(id).propose(bytes(value));
    if (rejection) throw new Error(rejection);
    this.settle();
  }

  isolate(...ids: readonly MemberId[]): void {
    this.shouldDeliver = ({ from, to }) => ids.includes(from) === ids.includes(to);
  }

  heal(): void {
    this.shouldDeliver = () => true;
  }

  /** Delivers messages until none are left. */
  settle(): void {
    for (let i = 0; i < maxDeliveries; i++) {
      for (const member of this.members.values()) {
        while (member.node.hasReady()) this.#queue.push(...member.processReady());
      }
      const message = this.#queue.shift();
      if (!message) return;
      if (this.shouldDeliver(message)) this.members.get(message.to)?.node.step(message);
    }
    throw new Error(`The network did not settle within ${maxDeliveries} messages`);
  }

  leaders(): readonly MemberId[] {
    return [...this.members.values()].filter(({ node }) => node.status().role === "leader").map(({ id }) => id);
  }
}

/** Creates a follower in a group of three. The test acts as its leader. */
export function follower(overrides: Partial<RaftOptions> = {}): Member {
  return new Member(1, new MemoryLog(conf([1, 2, 3])), overrides);
}

export function entry(index: number, term: number, value = `${index}.${term}`): Entry {
  return { type: "normal", index, term, data: bytes(value) };
}

/** Builds an append message from leader 2, with one entry after `prev` for each of `terms`. */
export function append(
  term: number,
  prev: readonly [index: number, term: number],
  terms: readonly number[],
  commit = 0,
): Message {
  const entries = terms.map((entryTerm, i) => entry(prev[0] + 1 + i, entryTerm));
  return { type: "append", from: 2, to: 1, term, prevIndex: prev[0], prevTerm: prev[1], entries, commit };
}

/** Returns the term of the initial snapshot, followed by the terms of all entries. */
export function termsOf({ log }: Member): readonly number[] {
  const first = log.firstIndex() - 1;
  return Array.from({ length: log.lastIndex() - first + 1 }, (_, i) => log.term(first + i));
}
