import type { MemberId, Message } from "../../../../src/cluster/raft/types.ts";
import type { Sim } from "./simulator.ts";

/** Chosen randomly for each seed. */
export interface NetworkConditions {
  readonly latencyMs: number;
  readonly lossRate: number;
  readonly duplicateRate: number;
  /** The fraction of messages that are delayed, and so reordered. */
  readonly delayRate: number;
}

export const maxDelayMs = 2_000;
export const healthyNetwork: NetworkConditions = { latencyMs: 5, lossRate: 0, duplicateRate: 0, delayRate: 0 };

export class Network {
  conditions: NetworkConditions;
  readonly #sim: Sim;
  readonly #deliver: (message: Message) => void;
  /** Called for each dropped message. */
  readonly #onLost: (message: Message) => void;
  /** Maps each blocked one-way link to the time at which it heals. */
  readonly #cut: Map<string, number> = new Map();
  /** Messages to a clogged member are held and later delivered together. */
  readonly #clogged: Map<MemberId, Message[]> = new Map();

  constructor(
    sim: Sim,
    conditions: NetworkConditions,
    deliver: (message: Message) => void,
    onLost: (message: Message) => void,
  ) {
    this.#sim = sim;
    this.conditions = conditions;
    this.#deliver = deliver;
    this.#onLost = onLost;
  }

  send(message: Message): void {
    const { conditions } = this;
    const sim = this.#sim;
    if (this.#isCut(message) || sim.chance(conditions.lossRate)) {
      this.#onLost(message);
      return;
    }
    const slowest = sim.chance(conditions.delayRate) ? maxDelayMs : conditions.latencyMs;
    sim.after(sim.between(0.1, slowest), () => this.#arrive(message));
    if (sim.chance(conditions.duplicateRate)) sim.after(sim.between(0.1, maxDelayMs), () => this.#arrive(message));
  }

  #isCut({ from, to }: Message): boolean {
    return this.#cut.size > 0 && this.#cut.has(`${from} ${to}`);
  }

  /** Blocks messages in one direction for `forMs`. */
  cut(from: readonly MemberId[], to: readonly MemberId[], forMs: number): void {
    const untilMs = this.#sim.nowMs + forMs;
    const links = from.flatMap((a) => to.filter((b) => b !== a).map((b) => `${a} ${b}`));
    for (const link of links) this.#cut.set(link, Math.max(untilMs, this.#cut.get(link) ?? 0));
    this.#sim.after(forMs, () => {
      for (const link of links) if (this.#cut.get(link)! <= this.#sim.nowMs) this.#cut.delete(link);
    });
  }

  clog(id: MemberId): void {
    if (!this.#clogged.has(id)) this.#clogged.set(id, []);
  }

  unclog(id: MemberId): void {
    const waiting = this.#clogged.get(id) ?? [];
    this.#clogged.delete(id);
    for (const message of waiting) this.#deliver(message);
  }

  heal(): void {
    this.conditions = healthyNetwork;
    this.#cut.clear();
    for (const id of [...this.#clogged.keys()]) this.unclog(id);
  }

  #arrive(message: Message): void {
    const waiting = this.#clogged.get(message.to);
    if (waiting) waiting.push(message);
    else this.#deliver(message);
  }
}
