/** Tracks which coordinators and workers are dead, from the heartbeats in the store and the peers' verdicts. */

import type { Clock } from "../../../ports.ts";
import { StallDetector } from "../../../run/lifecycle/heartbeat-stall-detector.ts";
import type { PeerProcess } from "../../../run/peer-ownership-interface.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";

/** The most dead processes remembered. Runs of older ones are judged by their leases alone. */
const maxDeadProcesses = 1000;

export class ProcessLivenessTracker {
  readonly #heartbeats: StallDetector;
  /** The other coordinators that have unfinished runs, and those of them that the current scan has found. */
  #busy: Set<string> = new Set();
  #busyInScan: Set<string> = new Set();
  #dead: Set<string> = new Set();
  /**
   * Coordinators that the peers declared dead, with the first heartbeat count seen since. A higher count proves one
   * alive.
   */
  readonly #declaredDead: Map<string, number | undefined> = new Map();
  /** Workers that the peers declared dead. */
  readonly #deadWorkers: Set<string> = new Set();
  #known: ReadonlySet<string> = new Set();
  /** The coordinators listed in the store, or undefined before the first sweep. */
  #listed: ReadonlySet<string> | undefined;
  #deaths = 0;

  constructor(clock: Clock, takeoverMs: number) {
    this.#heartbeats = new StallDetector(clock, takeoverMs);
  }

  /** Increases whenever a coordinator is found dead. */
  get deaths(): number {
    return this.#deaths;
  }

  /** Reads the coordinators' heartbeats from the store. */
  async refresh(saver: Pick<Saver, "members">): Promise<void> {
    this.#heartbeats.beginPoll();
    const members = await saver.members();
    const dead = new Set<string>();
    for (const { id, beat } of members) {
      if (this.#heartbeats.isStalled(id, String(beat))) dead.add(id);
      if (!this.#declaredDead.has(id)) continue;
      const before = this.#declaredDead.get(id);
      if (before === undefined) this.#declaredDead.set(id, beat);
      else if (before !== beat) this.#declaredDead.delete(id);
    }
    const listed = new Set(members.map(({ id }) => id));
    // A coordinator that removed itself from the list has shut down.
    const departed = [...this.#known].filter((id) => !listed.has(id)).slice(-maxDeadProcesses);
    for (const id of departed) dead.add(id);
    this.#known = new Set([...departed, ...listed]);
    this.#heartbeats.retain(this.#known);
    for (const id of dead) if (!this.#dead.has(id)) this.#deaths++;
    this.#dead = dead;
    this.#listed = listed;
  }

  /** Records that the peers declared a process dead, so its runs can be adopted without waiting for the timeout. */
  markPeerDead({ coordinatorId, workerId }: PeerProcess): void {
    this.#declaredDead.set(coordinatorId, undefined);
    this.#deaths++;
    this.#deadWorkers.add(workerId);
    for (const departed of [this.#declaredDead, this.#deadWorkers]) {
      const [oldest] = departed.keys();
      if (departed.size > maxDeadProcesses) departed.delete(oldest!);
    }
  }

  markWorkerAlive(workerId: string): void {
    this.#deadWorkers.delete(workerId);
  }

  isWorkerDead(workerId: string): boolean {
    return this.#deadWorkers.has(workerId);
  }

  /** Notes that the coordinator owns a run, and returns whether it is dead, or undefined if the store never listed it. */
  checkOwnerDead(coordinator: string): boolean | undefined {
    if (this.#declaredDead.has(coordinator)) return true;
    if (!this.#known.has(coordinator)) return undefined;
    this.markBusy(coordinator);
    return this.#dead.has(coordinator);
  }

  /** An idle coordinator sends no heartbeats, so its silence counts only from when it is seen to have a run. */
  markBusy(coordinator: string): void {
    this.#busyInScan.add(coordinator);
    if (this.#busy.has(coordinator)) return;
    this.#busy.add(coordinator);
    this.#heartbeats.restart(coordinator);
    if (this.#listed?.has(coordinator)) this.#dead.delete(coordinator);
  }

  /** Assumes that every coordinator is alive until the first sweep. */
  isAlive(memberId: string): boolean {
    return !this.#listed || (this.#listed.has(memberId) && !this.#dead.has(memberId));
  }

  /** Ends a scan of the unfinished runs. Coordinators that owned none of them count as idle again. */
  finishScan(): void {
    [this.#busy, this.#busyInScan] = [this.#busyInScan, new Set()];
  }

  /** Restarts the heartbeat timeouts if this process was paused. */
  checkForPause(): void {
    this.#heartbeats.checkForPause();
  }
}
