// Generates random histories. Each event depends on the seed and on our core's state so far.
import type { ConfChange, ConfChangeStep, ConfState, MemberId } from "../../../../src/cluster/raft/types.ts";
import { generator } from "../../../support/seed.ts";
import type { Member } from "../in-memory-member.ts";
import type { SentMessage } from "./cluster.ts";
import { History } from "./compare-history.ts";
import type { EventAction, Setting } from "./event.ts";

/** The oldest messages in flight are dropped beyond this limit. */
const maxPending = 200;
const maxSpares = 3;
/** These members are never removed, because a history cannot continue without voters. */
const permanentVoters: readonly MemberId[] = [1, 2];

export function playHistory(seed: number, steps: number): History {
  const history = new History();
  const source = new HistoryGenerator(generator(seed), history);
  while (history.events.length < steps && !history.hasThrown) source.next();
  return history;
}

class HistoryGenerator {
  readonly #random: () => number;
  readonly #history: History;
  readonly #ids: readonly MemberId[];
  readonly #pending: SentMessage[] = [];
  /** How many sent messages have been added to `#pending`. */
  #enqueuedCount = 0;
  readonly #blockedLinks = new Set<string>();
  /** The probability that a message is lost or reordered. */
  readonly #lossRate: number;
  readonly #skipDrainRate: number;
  /**
   * Uses a tiny limit on uncommitted bytes. This rules out membership changes, whose size differs between the two
   * sides.
   */
  readonly #limitsProposals: boolean;
  #count = 0;

  constructor(random: () => number, history: History) {
    this.#random = random;
    this.#history = history;
    this.#lossRate = this.#pick(0, 0, 0.05, 0.2);
    this.#skipDrainRate = this.#pick(0, 0, 0.3);
    this.#limitsProposals = this.#chance(0.2);
    const voters = this.#pick(3, 3, 4, 5);
    this.#ids = Array.from({ length: voters + this.#below(maxSpares + 1) }, (_, at) => at + 1);
    this.#startMembers(voters);
  }

  #startMembers(voters: number): void {
    const electionTicks = this.#pick(4, 6, 10);
    const setting: Setting = {
      electionTicks,
      heartbeatTicks: this.#pick(1, 2),
      preVote: this.#chance(0.7),
      checkQuorum: this.#chance(0.7),
      inflightMax: this.#pick(1, 3, 256),
      messageBytesMax: this.#pick(1, 1_000_000),
      committedBytesMax: this.#pick(1, 1_000_000),
      uncommittedBytesMax: this.#limitsProposals ? 4 : 1_000_000,
    };
    const none = { outgoing: [], learners: [], learnersNext: [], autoLeave: false };
    const bootstrap = {
      index: this.#pick(1, 7),
      term: 1,
      conf: { ...none, voters: this.#ids.slice(0, voters) },
    };
    for (const id of this.#ids) {
      this.#emit(id, { op: "start", setting, ...(id <= voters && { bootstrap }) });
    }
  }

  /** Generates one event, usually followed by a drain. */
  next(): void {
    const kind = this.#random();
    if (kind < 0.62 && this.#pending.length > 0) this.#deliver();
    else if (kind < 0.82) this.#emit(this.#pick(...this.#ids), { op: "tick" });
    else if (kind < 0.93) this.#request();
    else this.#injectFault();
  }

  #deliver(): void {
    const at = this.#chance(this.#lossRate) ? this.#below(this.#pending.length) : 0;
    const message = this.#pending[at]!;
    if (!this.#chance(this.#lossRate / 2)) this.#pending.splice(at, 1);
    if (this.#blockedLinks.has(`${message.from} ${message.to}`) || this.#chance(this.#lossRate)) return;
    this.#emit(message.to, { op: message.op, from: message.from, number: message.number });
  }

  /** Generates a client or operator request. */
  #request(): void {
    const id = this.#chance(0.7) ? this.#leader() : this.#pick(...this.#ids);
    const member = this.#member(id);
    const kind = this.#random();
    if (kind < 0.6) this.#emit(id, { op: "propose", data: `${this.#count++}` });
    else if (kind < 0.75) this.#emit(id, { op: "read-index", context: `read ${this.#count++}` });
    else if (kind < 0.9 && !this.#limitsProposals) this.#change(id, member.log.conf);
    else if (kind < 0.95) this.#emit(id, { op: "transfer", target: this.#pick(...this.#ids) });
    else this.#compact(member);
  }

  #change(id: MemberId, conf: ConfState): void {
    // Each member appears once, because etcd 3.4 resets the progress of a member that one change removes and adds.
    const steps = new Map<MemberId, ConfChangeStep>();
    const free = this.#ids.filter((other) => !permanentVoters.includes(other));
    if (conf.outgoing.length === 0) {
      for (let count = this.#pick(1, 1, 2, 3); count > 0; count--) {
        const member = this.#pick(...free);
        steps.set(member, { type: this.#pick("add-voter", "add-voter", "add-learner", "remove"), id: member });
      }
    }
    const transition: ConfChange["transition"] = this.#pick("auto", "auto", "joint-implicit", "joint-explicit");
    this.#emit(id, {
      op: "propose-change",
      change: { transition: steps.size > 0 ? transition : "auto", steps: [...steps.values()] },
    });
  }

  #compact({ id, log }: Member): void {
    const first = log.firstIndex();
    if (log.applied >= first) this.#emit(id, { op: "compact", index: first + this.#below(log.applied - first + 1) });
  }

  #injectFault(): void {
    const id = this.#pick(...this.#ids);
    const kind = this.#random();
    if (kind < 0.3) this.#emit(id, { op: "campaign" });
    else if (kind < 0.5) this.#emit(id, { op: "restart" });
    else if (kind < 0.7) this.#report(this.#leader());
    else if (kind < 0.85) this.#blockedLinks.clear();
    else for (const other of this.#ids) this.#blockedLinks.add(this.#pick(`${id} ${other}`, `${other} ${id}`));
  }

  #report(id: MemberId): void {
    const target = this.#pick(...this.#ids);
    if (this.#chance(0.5)) this.#emit(id, { op: "unreachable", target });
    else this.#emit(id, { op: "snapshot-sent", target, arrived: this.#chance(0.5) });
  }

  #emit(id: MemberId, action: EventAction): void {
    this.#history.apply({ ...action, id, timeoutJitter: this.#random() });
    if (!this.#chance(this.#skipDrainRate)) this.#drain(id);
  }

  #drain(id: MemberId): void {
    const { cluster, hasThrown } = this.#history;
    if (hasThrown || !this.#member(id).node.hasReady()) return;
    this.#history.apply({ op: "drain", id, timeoutJitter: this.#random() });
    this.#pending.push(...cluster.sentMessages.slice(this.#enqueuedCount));
    this.#enqueuedCount = cluster.sentMessages.length;
    this.#pending.splice(0, this.#pending.length - maxPending);
  }

  #leader(): MemberId {
    const leaders = this.#ids.filter((id) => this.#member(id).node.status().role === "leader");
    return leaders.length > 0 ? this.#pick(...leaders) : this.#pick(...this.#ids);
  }

  #member(id: MemberId): Member {
    return this.#history.cluster.members.get(id)!;
  }

  #below(count: number): number {
    return Math.floor(this.#random() * count);
  }

  #chance(probability: number): boolean {
    return this.#random() < probability;
  }

  #pick<T>(...list: readonly T[]): T {
    return list[this.#below(list.length)] as T;
  }
}
