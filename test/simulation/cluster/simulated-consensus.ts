/**
 * Consensus as the port promises it, without an engine: what is agreed on stays agreed on, calls fail in every way they
 * can, nothing is agreed on without a majority, and whoever is unheard for long is gone.
 */
import { AgentmaticError } from "../../../src/errors.ts";
import type { Assignment, Ownership, OwnershipListener, PeerProcess } from "../../../src/run/peer-ownership.ts";
import type { SimProcess, Simulator } from "./simulated-cluster.ts";

interface Seat {
  readonly proc: SimProcess;
  readonly process: PeerProcess;
  readonly listener: OwnershipListener;
  heardMs: number;
}

const tickMs = 100;
/** Unheard for so long, a process is gone. */
const goneMs = 1_000;
const answerMs = 2_000;

export class SimConsensus {
  /** Part of the calls that go wrong. */
  faults = 0;
  /** Calls that were made, answered or not. */
  asked = 0;
  /** What was agreed on, in its order. */
  readonly log: string[] = [];
  /** Of the last assignment. */
  epoch = 0;
  /** Peers that still have the store, and do not reach the others: by name, whether they know of it. */
  readonly cutOff: Map<string, boolean> = new Map();
  /** By the name of each peer. */
  readonly #seats: Map<string, Seat> = new Map();
  readonly #runs: Map<string, Omit<Assignment, "workerId">> = new Map();
  readonly #changed: Set<() => void> = new Set();
  readonly #sim: Simulator;
  readonly #procs: Map<string, SimProcess> = new Map();
  readonly #size: number;
  #had = true;

  constructor(sim: Simulator, size: number) {
    this.#sim = sim;
    this.#size = size;
    sim.after(tickMs, () => this.#tick());
  }

  /** Runs that have not ended, as far as was agreed. */
  get runIds(): readonly string[] {
    return [...this.#runs.keys()];
  }

  ownership(name: string, proc: SimProcess): Ownership {
    this.#procs.set(name, proc);
    const group = this;
    let process: PeerProcess | undefined;
    return {
      get problem() {
        return group.#majority && !group.cutOff.get(name) ? undefined : "no majority answers";
      },
      onChange: (listener) => {
        const told = () => proc.deliver(listener);
        this.#changed.add(told);
        return () => this.#changed.delete(told);
      },
      enter: (entering, listener) => {
        process = entering;
        return this.#agree(proc, () =>
          this.#enter(name, { proc, process: entering, listener, heardMs: this.#sim.nowMs }),
        );
      },
      admit: (runId) =>
        this.#agree(proc, () => {
          const { coordinatorId } = process!;
          this.log.push(`admit ${runId}`);
          if (!this.#runs.has(runId)) this.#runs.set(runId, { runId, attempt: 0, coordinatorId, epoch: 0 });
        }),
      assign: (wish) => this.#agree(proc, () => this.#assign(wish)),
      finish: (runId) => void this.#sim.after(this.#sim.between(0, 500), () => this.#runs.delete(runId)),
      leave: () => this.#agree(proc, () => this.#end(name)),
    };
  }

  /** As if a coordinator that is not here had proposed it. */
  claim(wish: Omit<Assignment, "epoch">): void {
    this.#assign(wish);
  }

  get #majority(): boolean {
    const up = [...this.#procs.values()].filter(({ alive, paused }) => alive && !paused);
    return up.length > this.#size / 2;
  }

  #assign(wish: Omit<Assignment, "epoch">): Assignment {
    this.log.push(`assign ${wish.runId} ${wish.attempt}`);
    const known = this.#runs.get(wish.runId);
    if (known && known.attempt > wish.attempt) throw new AgentmaticError("StaleAttempt", "a later one is assigned");
    const other = known?.attempt === wish.attempt && known.coordinatorId !== wish.coordinatorId;
    if (other) return { workerId: "", ...known };
    const agreed = { ...wish, epoch: ++this.epoch };
    this.#runs.set(wish.runId, agreed);
    return agreed;
  }

  #enter(name: string, seat: Seat): void {
    const before = this.#seats.get(name);
    if (before?.process.coordinatorId === seat.process.coordinatorId) return;
    this.#end(name);
    this.#seats.set(name, seat);
    this.#share();
  }

  #end(name: string): void {
    const seat = this.#seats.get(name);
    if (!seat) return;
    this.#seats.delete(name);
    for (const { proc, listener } of [...this.#seats.values(), seat]) {
      if (!this.cutOff.has(proc.name)) proc.deliver(() => listener.departed(seat.process));
    }
    this.#share();
  }

  /** Gives runs that nobody looks after to those who are there. */
  #share(): void {
    const seats = [...this.#seats.values()];
    if (seats.length === 0) return;
    const living = new Set(seats.map(({ process }) => process.coordinatorId));
    for (const [runId, run] of this.#runs) {
      if (living.has(run.coordinatorId)) continue;
      const { proc, process, listener } = this.#sim.pick(seats);
      this.#runs.set(runId, { ...run, coordinatorId: process.coordinatorId });
      proc.deliver(() => listener.take([runId]));
    }
  }

  #tick(): void {
    const { nowMs } = this.#sim;
    for (const [name, seat] of this.#seats) {
      if (seat.proc.alive && !seat.proc.paused && !this.cutOff.has(name)) seat.heardMs = nowMs;
      else if (this.#majority && nowMs - seat.heardMs > goneMs) this.#end(name);
    }
    if (this.#had !== this.#majority) {
      this.#had = this.#majority;
      for (const told of this.#changed) told();
    }
    this.#sim.after(tickMs, () => this.#tick());
  }

  async #agree<T>(proc: SimProcess, apply: () => T): Promise<T> {
    const sim = this.#sim;
    this.asked++;
    await sim.sleep(sim.between(0, 10));
    const fault = sim.chance(this.faults) ? sim.pick(["before", "after", "late"] as const) : undefined;
    const failed = async () => {
      await sim.sleep(answerMs);
      await proc.turn();
      return new AgentmaticError("Unavailable", "no majority has answered in time");
    };
    if (!this.#majority || this.cutOff.has(proc.name) || fault === "before") throw await failed();
    if (fault === "late") {
      sim.after(sim.between(0, 2 * answerMs), () => {
        try {
          apply();
        } catch {
          // Nobody hears of it.
        }
      });
      throw await failed();
    }
    const answer = apply();
    if (fault === "after") throw await failed();
    await sim.sleep(sim.between(0, 10));
    await proc.turn();
    return answer;
  }
}
