/**
 * Checks every step against Raft's safety properties (paper figure 3; dissertation §3.2 to §3.6). The checks are
 * incremental, so their cost does not grow with the history.
 */
import type { ConfState, Entry, HardState, MemberId, Message, Snapshot } from "../../../../src/cluster/raft/types.ts";
import type { Disk } from "./disk.ts";
import { InvariantViolation } from "./simulator.ts";
import type { Result } from "./state-machine.ts";

export interface ObservedMember {
  readonly id: MemberId;
  readonly disk: Disk;
  /** The configurations in effect since the previous check, oldest first. */
  readonly confs: readonly ConfState[];
  /** Reads the member's log. Returns undefined for a compacted or missing entry. */
  termAt(index: number): number | undefined;
}

interface KnownEntry {
  readonly identity: string | number;
  readonly previousTerm: number | undefined;
}

interface Committed {
  readonly entryTerm: number;
  /** The term of the first member that considered the entry committed. */
  readonly inTerm: number;
}

export class InvariantChecker {
  readonly #disks: Map<MemberId, Disk> = new Map();
  readonly #terms: Map<MemberId, number> = new Map();
  readonly #votes: Map<number, MemberId> = new Map();
  readonly #leaders: Map<number, MemberId> = new Map();
  readonly #entries: Map<number, KnownEntry> = new Map();
  readonly #confs: Map<number, string> = new Map();
  /** Indexed by log index. */
  readonly #committed: Committed[] = [];
  readonly #decisions: Map<string, string> = new Map();
  snapshots = 0;

  get changes(): number {
    return this.#confs.size - 1;
  }

  /** The number of terms that had a leader. */
  get elections(): number {
    return this.#leaders.size;
  }

  get lastCommitted(): number {
    return this.#committed.length - 1;
  }

  onBootstrap({ index, term, conf }: Snapshot): void {
    this.#confs.set(index, formatConf(conf));
    this.#committed[index] = { entryTerm: term, inTerm: term };
  }

  register(member: ObservedMember): void {
    this.#disks.set(member.id, member.disk);
  }

  onSend(member: ObservedMember, message: Message): void {
    const { type, term } = message;
    if (type !== "pre-vote" && type !== "pre-vote-response") this.#checkMessage(member, message);
    // An advertised commit index must be valid when it is sent, even if the sender has not stored it yet.
    if (type === "append") this.#checkCommitTerm(member, message.commit, term);
    if ("commit" in message) this.#checkCommitDurable(member, message.commit, term);
  }

  #checkMessage(member: ObservedMember, message: Message): void {
    const { id } = member;
    const { type, term } = message;
    const before = this.#terms.get(id) ?? 0;
    if (term < before)
      throw new InvariantViolation(`term regressed: ${id} sent a message in term ${term} after ${before}`);
    this.#terms.set(id, term);
    if (type === "vote") this.#checkVote(id, term, id);
    else if (type === "vote-response" && message.granted) this.#checkVote(id, term, message.to);
    else if (type === "append" || type === "heartbeat" || type === "snapshot") this.#checkLeader(member, term);
  }

  #checkVote(id: MemberId, term: number, candidate: MemberId): void {
    const before = this.#votes.get(keyOf(term, id));
    if (before === candidate) return;
    if (before !== undefined)
      throw new InvariantViolation(`two votes: ${id} votes for ${before} and ${candidate} in term ${term}`);
    this.#votes.set(keyOf(term, id), candidate);
  }

  #checkLeader(member: ObservedMember, term: number): void {
    const { id } = member;
    const before = this.#leaders.get(term);
    if (before === id) return;
    if (before !== undefined) throw new InvariantViolation(`two leaders: ${before} and ${id} lead in term ${term}`);
    this.#leaders.set(term, id);
    const votes = (voters: readonly MemberId[]) => voters.filter((voter) => this.#votes.get(keyOf(term, voter)) === id);
    if (!member.confs.some((conf) => isMajority(conf, votes))) {
      throw new InvariantViolation(`elected by a minority: ${id} leads in term ${term}`);
    }
    let index = this.lastCommitted;
    while (index > 0 && (this.#committed[index]?.inTerm ?? 0) >= term) index--;
    const committed = this.#committed[index];
    if (!committed) return;
    const localTerm = member.termAt(index);
    if (localTerm === undefined || localTerm === committed.entryTerm) return;
    throw new InvariantViolation(`leader incomplete: ${id} leads in term ${term} without the committed entry ${index}`);
  }

  /**
   * Called before entries are appended. Existing entries must not be rewritten needlessly, because a write can be torn.
   */
  onAppend(member: ObservedMember, entries: readonly Entry[], commit: number): void {
    const first = entries[0];
    if (!first) return;
    const what = `${member.id} writes ${first.index}`;
    if (first.index <= commit)
      throw new InvariantViolation(`committed entry replaced: ${what} with ${commit} committed`);
    if (member.termAt(first.index) === first.term)
      throw new InvariantViolation(`written twice: ${what} of term ${first.term} again`);
    this.#checkLogMatching(member, entries);
  }

  #checkLogMatching(member: ObservedMember, entries: readonly Entry[]): void {
    let previousTerm = entries[0] && member.termAt(entries[0].index - 1);
    for (const entry of entries) {
      const { index, term } = entry;
      const key = keyOf(term, index);
      const known = this.#entries.get(key);
      const identity = identityOf(entry);
      if (!known) this.#entries.set(key, { identity, previousTerm });
      else if (known.identity !== identity || (previousTerm !== undefined && known.previousTerm !== previousTerm)) {
        throw new InvariantViolation(`log mismatch: ${member.id} differs at or before entry ${index} of term ${term}`);
      }
      previousTerm = term;
    }
  }

  /** Called after a member has written its hard state. */
  onHardState(member: ObservedMember, now: HardState, before: HardState): void {
    const { id } = member;
    if (now.term < before.term)
      throw new InvariantViolation(`term regressed: ${id} went from ${before.term} to ${now.term}`);
    if (now.commit < before.commit)
      throw new InvariantViolation(`commit index regressed: ${id} went from ${before.commit} to ${now.commit}`);
    this.#checkCommitTerm(member, now.commit, now.term);
    this.#checkCommitDurable(member, now.commit, now.term);
  }

  /** A leader may only advance the commit index to an entry of its own term (paper §5.4.2). */
  #checkCommitTerm(member: ObservedMember, commit: number, term: number): void {
    if (commit <= this.lastCommitted || this.#leaders.get(term) !== member.id) return;
    const entryTerm = member.termAt(commit);
    if (entryTerm === term) return;
    throw new InvariantViolation(
      `old-term commit: ${member.id} committed entry ${commit} of term ${entryTerm} in term ${term}`,
    );
  }

  /** A newly committed entry must be durable on a majority. */
  #checkCommitDurable(member: ObservedMember, commit: number, term: number): void {
    const { id } = member;
    if (commit <= this.lastCommitted) return;
    const entryTerm = member.termAt(commit);
    if (entryTerm === undefined)
      throw new InvariantViolation(`committed too early: ${id} does not have ${commit} itself`);
    if (!member.confs.some((conf) => this.#isDurableOnQuorum(conf, commit, entryTerm))) {
      throw new InvariantViolation(`committed too early: ${commit} is not on the disks of a majority`);
    }
    this.#recordCommit(member, commit, term);
  }

  /** Called at startup, because the disk may hold writes that the checker did not see before the crash. */
  onStart(member: ObservedMember, entries: readonly Entry[], hardState: HardState): void {
    this.#checkLogMatching(member, entries);
    this.#recordCommit(member, hardState.commit, hardState.term);
  }

  #recordCommit(member: ObservedMember, commit: number, inTerm: number): void {
    for (let index = this.lastCommitted + 1; index <= commit; index++) {
      this.#committed[index] = { entryTerm: member.termAt(index) ?? 0, inTerm };
    }
  }

  #isDurableOnQuorum(conf: ConfState, index: number, term: number): boolean {
    return isMajority(conf, (voters) => voters.filter((id) => this.#disks.get(id)?.isDurable(index, term)));
  }

  onApply(id: MemberId, { index, term }: Entry, applied: number): void {
    if (index !== applied + 1) throw new InvariantViolation(`out of order: ${id} applies ${index} after ${applied}`);
    this.#checkCommitted(id, index, term);
  }

  onRestore(id: MemberId, { index, term, conf }: Snapshot): void {
    this.snapshots++;
    this.#checkCommitted(id, index, term);
    let at = index;
    while (at > 0 && !this.#confs.has(at)) at--;
    this.#checkConf(id, at, conf);
  }

  #checkCommitted(id: MemberId, index: number, term: number): void {
    const committed = this.#committed[index];
    if (committed?.entryTerm === term) return;
    throw new InvariantViolation(
      `state machines differ: ${id} applied entry ${index} of term ${term}, expected term ${committed?.entryTerm}`,
    );
  }

  /** Every member must derive the same configuration from the entry at `index`. */
  onConfChange(id: MemberId, index: number, conf: ConfState): void {
    if (!this.#confs.has(index)) this.#confs.set(index, formatConf(conf));
    this.#checkConf(id, index, conf);
  }

  #checkConf(id: MemberId, index: number, conf: ConfState): void {
    const known = this.#confs.get(index);
    if (known === formatConf(conf)) return;
    throw new InvariantViolation(`memberships differ: ${id} has ${formatConf(conf)} at ${index}, others ${known}`);
  }

  /** Clients must never see two owners for one attempt or epoch. */
  onClientResult(run: number, result: Result): void {
    if (!result || result.attempt === 0) return;
    this.#checkUniqueOwner(
      `attempt ${result.attempt} of run ${run}`,
      `worker ${result.worker} with epoch ${result.epoch}`,
    );
    this.#checkUniqueOwner(`epoch ${result.epoch}`, `worker ${result.worker} for run ${run}`);
  }

  #checkUniqueOwner(what: string, owner: string): void {
    const before = this.#decisions.get(what);
    if (before !== undefined && before !== owner)
      throw new InvariantViolation(`two owners: ${what} belongs to both ${before} and ${owner}`);
    this.#decisions.set(what, owner);
  }
}

/** A joint configuration needs a majority of both voter sets. */
function isMajority(conf: ConfState, agreeing: (voters: readonly MemberId[]) => readonly MemberId[]): boolean {
  return [conf.voters, conf.outgoing].every(
    (voters) => voters.length === 0 || agreeing(voters).length * 2 > voters.length,
  );
}

/** Simulated indexes stay far below 2^24. */
function keyOf(term: number, index: number): number {
  return term * 2 ** 24 + index;
}

function identityOf(entry: Entry): string | number {
  return entry.type === "normal" ? decodePayload(entry.data) : JSON.stringify(entry.change);
}

/** Sorts the members, so that equal configurations produce equal strings. */
function formatConf(conf: ConfState): string {
  const ids = [conf.voters, conf.outgoing, conf.learners, conf.learnersNext];
  return `${ids.map((group) => group.toSorted((a, b) => a - b).join(",")).join(" | ")}${conf.autoLeave ? " leaving" : ""}`;
}

/** A payload is a three-byte number followed by padding. An empty entry decodes as 0. */
export function decodePayload(data: Uint8Array): number {
  return data.length === 0 ? 0 : (data[0]! << 16) | (data[1]! << 8) | data[2]!;
}

export function encodePayload(number: number, size: number): Uint8Array {
  const data = new Uint8Array(3 + size);
  data[0] = number >> 16;
  data[1] = number >> 8;
  data[2] = number;
  return data;
}
