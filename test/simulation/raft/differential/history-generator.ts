// Generates random histories. Each event depends on the seed and on our core's state so far.
import type { ConfChange, ConfChangeStep, ConfState, MemberId } from "../../../../src/raft/types.ts";
import { generator } from "../../../support/seed.ts";
import type { Member } from "../in-memory-member.ts";
import type { SentMessage } from "./cluster.ts";
import { History } from "./compare-history.ts";
import type { EventAction, Setting } from "./event.ts";

/** The oldest messages in flight are dropped beyond this limit. */
const maxPending = 200;
const maxSpares = 3;
/** These members are never removed, because a history cannot continue without voters. */
const anchors: readonly MemberId[] = [1, 2];

export function playHistory(seed: number, steps: number): History {
  const history = new History();
  const author = new HistoryGenerator(generator(seed), history);
  while (history.events.length < steps && !history.hasThrown) author.next();
  return history;
}

class HistoryGenerator {
  readonly #random: () => number;
  readonly #history: History;
  readonly #ids: readonly MemberId[];
  readonly #pending: SentMessage[] = [];
  /** How many sent messages have been added to `#pending`. */
  #seen = 0;
  readonly #cut = new Set<string>();
  /** The probability that a message is lost or reordered. */
  readonly #lossy: number;
  readonly #lazy: number;
  /**
   * Uses a tiny limit on uncommitted bytes. This rules out membership changes, whose size differs between the two
   * sides.
   */
  readonly #isTight: boolean;
  #count = 0;

  constructor(random: () => number, history: History) {
    this.#random = random;
    this.#history = history;
    this.#lossy = this.#one(0, 0, 0.05, 0.2);
    this.#lazy = this.#one(0, 0, 0.3);
    this.#isTight = this.#chance(0.2);
    const voters = this.#one(3, 3, 4, 5);
    this.#ids = Array.from({ length: voters + this.#below(maxSpares + 1) }, (_, at) => at + 1);
    this.#begin(voters);
  }

  #begin(voters: number): void {
    const electionTicks = this.#one(4, 6, 10);
    const setting: Setting = {
      electionTicks,
      heartbeatTicks: this.#one(1, 2),
      preVote: this.#chance(0.7),
      checkQuorum: this.#chance(0.7),
      inflightMax: this.#one(1, 3, 256),
      messageBytesMax: this.#one(1, 1_000_000),
      committedBytesMax: this.#one(1, 1_000_000),
      uncommittedBytesMax: this.#isTight ? 4 : 1_000_000,
    };
    const none = { outgoing: [], learners: [], learnersNext: [], autoLeave: false };
    const bootstrap = {
      index: this.#one(1, 7),
      term: 1,
      conf: { ...none, voters: this.#ids.slice(0, voters) },
    };
    for (const id of this.#ids) {
      this.#take(id, { op: "start", setting, ...(id <= voters && { bootstrap }) });
    }
  }

  /** Generates one event, usually followed by a drain. */
  next(): void {
    const kind = this.#random();
    if (kind < 0.62 && this.#pending.length > 0) this.#deliver();
    else if (kind < 0.82) this.#take(this.#one(...this.#ids), { op: "tick" });
    else if (kind < 0.93) this.#ask();
    else this.#disturb();
  }

  #deliver(): void {
    const at = this.#chance(this.#lossy) ? this.#below(this.#pending.length) : 0;
    const letter = this.#pending[at]!;
    if (!this.#chance(this.#lossy / 2)) this.#pending.splice(at, 1);
    if (this.#cut.has(`${letter.from} ${letter.to}`) || this.#chance(this.#lossy)) return;
    this.#take(letter.to, { op: letter.op, from: letter.from, number: letter.number });
  }

  /** Generates a client or operator request. */
  #ask(): void {
    const id = this.#chance(0.7) ? this.#leader() : this.#one(...this.#ids);
    const member = this.#member(id);
    const kind = this.#random();
    if (kind < 0.6) this.#take(id, { op: "propose", data: `${this.#count++}` });
    else if (kind < 0.75) this.#take(id, { op: "read-index", context: `read ${this.#count++}` });
    else if (kind < 0.9 && !this.#isTight) this.#change(id, member.log.conf);
    else if (kind < 0.95) this.#take(id, { op: "transfer", target: this.#one(...this.#ids) });
    else this.#compact(member);
  }

  #change(id: MemberId, conf: ConfState): void {
    // Each member appears once, because etcd 3.4 resets the progress of a member that one change removes and adds.
    const steps = new Map<MemberId, ConfChangeStep>();
    const free = this.#ids.filter((other) => !anchors.includes(other));
    if (conf.outgoing.length === 0) {
      for (let count = this.#one(1, 1, 2, 3); count > 0; count--) {
        const member = this.#one(...free);
        steps.set(member, { type: this.#one("add-voter", "add-voter", "add-learner", "remove"), id: member });
      }
    }
    const transition: ConfChange["transition"] = this.#one("auto", "auto", "joint-implicit", "joint-explicit");
    this.#take(id, {
      op: "propose-change",
      change: { transition: steps.size > 0 ? transition : "auto", steps: [...steps.values()] },
    });
  }

  #compact({ id, log }: Member): void {
    const first = log.firstIndex();
    if (log.applied >= first) this.#take(id, { op: "compact", index: first + this.#below(log.applied - first + 1) });
  }

  #disturb(): void {
    const id = this.#one(...this.#ids);
    const kind = this.#random();
    if (kind < 0.3) this.#take(id, { op: "campaign" });
    else if (kind < 0.5) this.#take(id, { op: "restart" });
    else if (kind < 0.7) this.#report(this.#leader());
    else if (kind < 0.85) this.#cut.clear();
    else for (const other of this.#ids) this.#cut.add(this.#one(`${id} ${other}`, `${other} ${id}`));
  }

  #report(id: MemberId): void {
    const target = this.#one(...this.#ids);
    if (this.#chance(0.5)) this.#take(id, { op: "unreachable", target });
    else this.#take(id, { op: "snapshot-sent", target, arrived: this.#chance(0.5) });
  }

  #take(id: MemberId, happening: EventAction): void {
    this.#history.take({ ...happening, id, luck: this.#random() });
    if (!this.#chance(this.#lazy)) this.#drain(id);
  }

  #drain(id: MemberId): void {
    const { cluster, hasThrown } = this.#history;
    if (hasThrown || !this.#member(id).node.hasReady()) return;
    this.#history.take({ op: "drain", id, luck: this.#random() });
    this.#pending.push(...cluster.letters.slice(this.#seen));
    this.#seen = cluster.letters.length;
    this.#pending.splice(0, this.#pending.length - maxPending);
  }

  #leader(): MemberId {
    const leaders = this.#ids.filter((id) => this.#member(id).node.status().role === "leader");
    return leaders.length > 0 ? this.#one(...leaders) : this.#one(...this.#ids);
  }

  #member(id: MemberId): Member {
    return this.#history.cluster.members.get(id)!;
  }

  #below(count: number): number {
    return Math.floor(this.#random() * count);
  }

  #chance(of: number): boolean {
    return this.#random() < of;
  }

  #one<T>(...list: readonly T[]): T {
    return list[this.#below(list.length)] as T;
  }
}
