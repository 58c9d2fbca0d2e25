/**
 * Implements the `Ownership` contract without Raft. Decisions are permanent and need a quorum, calls can fail before or
 * after taking effect, and silent peers are declared dead.
 */
import { AgentmaticError } from "../../../src/errors.ts";
import type {
  Assignment,
  Ownership,
  OwnershipListener,
  PeerProcess,
} from "../../../src/run/peer-ownership-interface.ts";
import type { SimProcess, Simulator } from "./simulated-cluster.ts";

interface Member {
  readonly proc: SimProcess;
  readonly process: PeerProcess;
  readonly listener: OwnershipListener;
  lastSeenMs: number;
}

const tickMs = 100;
/** A peer is declared dead after this much silence. */
const peerTimeoutMs = 1_000;
const proposalTimeoutMs = 2_000;

export class SimConsensus {
  /** The fraction of calls that get a fault. */
  faultRate = 0;
  /** The number of proposals, including failed ones. */
  proposals = 0;
  /** The decisions, in order. */
  readonly log: string[] = [];
  /** The epoch of the latest assignment. */
  epoch = 0;
  /** Peers that reach the store but not the other peers. The value is true once the peer has noticed. */
  readonly partitioned: Map<string, boolean> = new Map();
  /** Keyed by peer name. */
  readonly #members: Map<string, Member> = new Map();
  readonly #runs: Map<string, Omit<Assignment, "workerId">> = new Map();
  readonly #changeListeners: Set<() => void> = new Set();
  readonly #sim: Simulator;
  readonly #procs: Map<string, SimProcess> = new Map();
  readonly #size: number;
  #hadQuorum = true;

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
        return group.#hasQuorum && !group.partitioned.get(name) ? undefined : "no quorum";
      },
      onChange: (listener) => {
        const notify = () => proc.deliver(listener);
        this.#changeListeners.add(notify);
        return () => this.#changeListeners.delete(notify);
      },
      enter: (entering, listener) => {
        process = entering;
        return this.#propose(proc, () =>
          this.#enter(name, { proc, process: entering, listener, lastSeenMs: this.#sim.nowMs }),
        );
      },
      admit: (runId) =>
        this.#propose(proc, () => {
          const { coordinatorId } = process!;
          this.log.push(`admit ${runId}`);
          if (!this.#runs.has(runId)) this.#runs.set(runId, { runId, attempt: 0, coordinatorId, epoch: 0 });
        }),
      assign: (proposal) => this.#propose(proc, () => this.#assign(proposal)),
      finish: (runId) => void this.#sim.after(this.#sim.between(0, 500), () => this.#runs.delete(runId)),
      leave: () => this.#propose(proc, () => this.#remove(name)),
    };
  }

  /** Records an assignment on behalf of a coordinator outside the simulation. */
  claim(proposal: Omit<Assignment, "epoch">): void {
    this.#assign(proposal);
  }

  get #hasQuorum(): boolean {
    const up = [...this.#procs.values()].filter(({ alive, paused }) => alive && !paused);
    return up.length > this.#size / 2;
  }

  #assign(proposal: Omit<Assignment, "epoch">): Assignment {
    this.log.push(`assign ${proposal.runId} ${proposal.attempt}`);
    const known = this.#runs.get(proposal.runId);
    if (known && known.attempt > proposal.attempt)
      throw new AgentmaticError("StaleAttempt", "a later attempt is assigned");
    const isOwnedByOther = known?.attempt === proposal.attempt && known.coordinatorId !== proposal.coordinatorId;
    if (isOwnedByOther) return { workerId: "", ...known };
    const agreed = { ...proposal, epoch: ++this.epoch };
    this.#runs.set(proposal.runId, agreed);
    return agreed;
  }

  #enter(name: string, member: Member): void {
    const before = this.#members.get(name);
    if (before?.process.coordinatorId === member.process.coordinatorId) return;
    this.#remove(name);
    this.#members.set(name, member);
    this.#reassignOrphans();
  }

  #remove(name: string): void {
    const member = this.#members.get(name);
    if (!member) return;
    this.#members.delete(name);
    for (const { proc, listener } of [...this.#members.values(), member]) {
      if (!this.partitioned.has(proc.name)) proc.deliver(() => listener.departed(member.process));
    }
    this.#reassignOrphans();
  }

  /** Reassigns orphaned runs to live peers. */
  #reassignOrphans(): void {
    const members = [...this.#members.values()];
    if (members.length === 0) return;
    const living = new Set(members.map(({ process }) => process.coordinatorId));
    for (const [runId, run] of this.#runs) {
      if (living.has(run.coordinatorId)) continue;
      const { proc, process, listener } = this.#sim.pick(members);
      this.#runs.set(runId, { ...run, coordinatorId: process.coordinatorId });
      proc.deliver(() => listener.take([runId]));
    }
  }

  #tick(): void {
    const { nowMs } = this.#sim;
    for (const [name, member] of this.#members) {
      if (member.proc.alive && !member.proc.paused && !this.partitioned.has(name)) member.lastSeenMs = nowMs;
      else if (this.#hasQuorum && nowMs - member.lastSeenMs > peerTimeoutMs) this.#remove(name);
    }
    if (this.#hadQuorum !== this.#hasQuorum) {
      this.#hadQuorum = this.#hasQuorum;
      for (const notify of this.#changeListeners) notify();
    }
    this.#sim.after(tickMs, () => this.#tick());
  }

  async #propose<T>(proc: SimProcess, apply: () => T): Promise<T> {
    const sim = this.#sim;
    this.proposals++;
    await sim.sleep(sim.between(0, 10));
    const fault = sim.chance(this.faultRate) ? sim.pick(["before", "after", "late"] as const) : undefined;
    const timeOut = async () => {
      await sim.sleep(proposalTimeoutMs);
      await proc.whenRunning();
      return new AgentmaticError("Unavailable", "timed out waiting for a quorum");
    };
    if (!this.#hasQuorum || this.partitioned.has(proc.name) || fault === "before") throw await timeOut();
    if (fault === "late") {
      sim.after(sim.between(0, 2 * proposalTimeoutMs), () => {
        try {
          apply();
        } catch {
          // The caller has already timed out.
        }
      });
      throw await timeOut();
    }
    const result = apply();
    if (fault === "after") throw await timeOut();
    await sim.sleep(sim.between(0, 10));
    await proc.whenRunning();
    return result;
  }
}
