/**
 * Reads waiting for the leader to confirm its leadership (ReadIndex, dissertation §6.4). A majority must acknowledge a
 * heartbeat round sent after the read arrived. Rounds are numbered, so one acknowledgment confirms all earlier rounds.
 */
import { quorumValue } from "../quorum.ts";
import type { ConfState, MemberId } from "../types.ts";

export interface Read {
  readonly from: MemberId;
  readonly context: string;
}

export interface ConfirmedRead extends Read {
  readonly index: number;
}

const maxPendingReads = 65_536;

export class PendingReads {
  /** Reads that arrived before the leader committed an entry of its own term, when its commit index may be stale. */
  #postponed: Read[] = [];
  #unconfirmed: (ConfirmedRead & { readonly round: number })[] = [];
  #round = 0;
  /** True while the latest round's heartbeats are unsent, so that further reads can join the round. */
  #isRoundOpen = false;
  readonly #acknowledged = new Map<MemberId, number>();

  get full(): boolean {
    return this.#postponed.length + this.#unconfirmed.length >= maxPendingReads;
  }

  /** The round number to attach to heartbeats, or undefined if no read is pending. */
  get context(): string | undefined {
    return this.#unconfirmed.length > 0 ? String(this.#round) : undefined;
  }

  postpone(read: Read): void {
    this.#postponed.push(read);
  }

  takePostponed(): readonly Read[] {
    const postponed = this.#postponed;
    this.#postponed = [];
    return postponed;
  }

  /** Adds a read. Returns true if it started a new round, for which the caller must send heartbeats. */
  add(read: Read, index: number): boolean {
    const isNew = !this.#isRoundOpen;
    if (isNew) this.#round++;
    this.#isRoundOpen = true;
    this.#unconfirmed.push({ ...read, index, round: this.#round });
    return isNew;
  }

  /** Called when outgoing messages are handed to the driver. Later reads need a new round. */
  closeRound(): void {
    this.#isRoundOpen = false;
  }

  acknowledge(from: MemberId, context: string): void {
    this.#acknowledged.set(from, Math.max(Number(context), this.#acknowledged.get(from) ?? 0));
  }

  /** Removes and returns the reads that a majority, counting `self`, has confirmed. */
  takeConfirmed(conf: ConfState, self: MemberId): readonly ConfirmedRead[] {
    if (this.#unconfirmed.length === 0) return [];
    const round = quorumValue(conf, (id) => (id === self ? this.#round : (this.#acknowledged.get(id) ?? 0)));
    const firstUnconfirmed = this.#unconfirmed.findIndex((read) => read.round > round);
    return this.#unconfirmed.splice(0, firstUnconfirmed < 0 ? this.#unconfirmed.length : firstUnconfirmed);
  }

  clear(): void {
    this.#postponed = [];
    this.#unconfirmed = [];
    this.#acknowledged.clear();
    this.#isRoundOpen = false;
  }
}
