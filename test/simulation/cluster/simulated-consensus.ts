/**
 * Implements the `Ownership` contract without Raft. Decisions are permanent and need a quorum, calls can fail before or
 * after taking effect, and silent peers are declared dead.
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
/** A peer is declared dead after this much silence. */
const goneMs = 1_000;
const answerMs = 2_000;

export class SimConsensus {
  /** The fraction of calls that get a fault. */
  faults = 0;
  /** The number of proposals, including failed ones. */
  asked = 0;
  /** The decisions, in order. */
  readonly log: string[] = [];
  /** The epoch of the latest assignment. */
  epoch = 0;
  /** Peers that reach the store but not the other peers. The value is true once the peer has noticed. */
  readonly cutOff: Map<string, boolean> = new Map();
  /** Keyed by peer name. */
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

  /** The runs that the group considers unfinished. */
  get runIds(): readonly string[] {
    return [...this.#runs.keys()];
  }

  ownership(name: string, proc: SimProcess): Ownership {
    this.#procs.set(name, proc);
    const group = this;
    let process: PeerProcess | undefined;
    return {
      get problem() {
        return group.#majority && !group.cutOff.get(name) ? undefined : "no quorum";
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

  /** Records an assignment on behalf of a coordinator outside the simulation. */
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
    if (known && known.attempt > wish.attempt) throw new AgentmaticError("StaleAttempt", "a later attempt is assigned");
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

  /** Reassigns orphaned runs to live peers. */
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
      return new AgentmaticError("Unavailable", "timed out waiting for a quorum");
    };
    if (!this.#majority || this.cutOff.has(proc.name) || fault === "before") throw await failed();
    if (fault === "late") {
      sim.after(sim.between(0, 2 * answerMs), () => {
        try {
          apply();
        } catch {
          // The caller has already timed out.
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
