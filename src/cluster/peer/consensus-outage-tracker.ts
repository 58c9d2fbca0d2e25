/** Tracks why consensus is unavailable and notifies listeners. Outages as short as an election are not reported. */
import type { Ports } from "../../ports.ts";

/** How long an outage goes unreported: longer than a typical election after the leader dies. */
const graceMs = 1500;

export class ConsensusOutageTracker {
  readonly #ports: Ports;
  readonly #listeners: Set<() => void> = new Set();
  #problem: string | undefined = "this peer has not contacted the other peers yet";
  #cancel: () => void = () => {};

  constructor(ports: Ports) {
    this.#ports = ports;
  }

  get problem(): string | undefined {
    return this.#problem;
  }

  onChange(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  set(problem: string | undefined): void {
    this.#cancel();
    if (problem === this.#problem) return;
    this.#problem = problem;
    for (const listener of this.#listeners) listener();
  }

  /** Reports the problem after a grace period, unless the status is set again first. */
  setAfterGrace(problem: string): void {
    this.#cancel();
    if (this.#problem === undefined) this.#cancel = this.#ports.timers.after(graceMs, () => this.set(problem));
  }
}
