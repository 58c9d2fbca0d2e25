/**
 * Keeps the leases of all claims of a process alive and says how far each can be trusted.
 *
 * PROTOCOL.md P4, P5: the holder counts a lease up under its fence. After the last confirmed renewal was *sent* there is
 * credit for two thirds of the lease: within it a task may start without asking; beyond it, or after this process was
 * paused, the fence is checked first.
 */
import type { Claim, Fence, Saver } from "../checkpoint/saver.ts";
import { AgentmaticError } from "../errors.ts";
import type { Ports } from "../ports.ts";
import { patiently } from "./durable.ts";
import type { Stop } from "./stop.ts";

export interface LeaseOptions {
  /** Milliseconds without a renewal after which others may take a run over. */
  leaseMs: number;
}

export interface HeldLease {
  /**
   * Undefined where a task may start at once; otherwise a check that rejects with `FencedOut` if the claim is over.
   * It waits for the store as long as a write does.
   */
  check(): Promise<void> | undefined;
  /** The `FencedOut` error, once the claim is over. */
  readonly lost: AgentmaticError | undefined;
  release(): void;
}

class Held implements HeldLease {
  readonly fence: Fence;
  readonly runId: string;
  readonly stop: Stop;
  lost: AgentmaticError | undefined = undefined;
  sentMs: number;
  confirming: Promise<void> | undefined = undefined;
  readonly #keeper: LeaseKeeper;

  constructor(keeper: LeaseKeeper, { fence, record }: Claim, sentMs: number, stop: Stop) {
    this.#keeper = keeper;
    this.fence = fence;
    this.runId = record.spec.runId;
    this.stop = stop;
    this.sentMs = sentMs;
  }

  check(): Promise<void> | undefined {
    return this.#keeper.check(this);
  }

  release(): void {
    this.#keeper.release(this);
  }
}

/** Renewals are sent three times within a lease. */
const renewalsPerLease = 3;
/** A timer that fires this much later than planned means that the process stood still. */
const pauseFactor = 2;

export class LeaseKeeper {
  readonly #saver: Saver;
  readonly #ports: Ports;
  readonly #leaseMs: number;
  readonly #held: Set<Held> = new Set();
  #cancelTimer: (() => void) | undefined;
  /** True while it is about to be looked whether a lease is left. */
  #leaving = false;
  #tickMs = 0;
  #renewing = false;
  #pausedMs = Number.NEGATIVE_INFINITY;

  constructor(saver: Saver, ports: Ports, options: LeaseOptions) {
    this.#saver = saver;
    this.#ports = ports;
    this.#leaseMs = options.leaseMs;
  }

  /**
   * `claimedMs`: monotonic time at which the claim was sent. `stop`: of the attempt, which ends when the claim is over or
   * the record asks for a cancel.
   */
  hold(claim: Claim, claimedMs: number, stop: Stop): HeldLease {
    const held = new Held(this, claim, claimedMs, stop);
    this.#held.add(held);
    this.#schedule();
    return held;
  }

  /** Cancels the run where it is under way here: it need not wait until its lease is renewed. */
  cancel(runId: string): void {
    for (const held of this.#held) if (held.runId === runId) held.stop.cancel();
  }

  /** As of the lease itself. */
  check(held: Held): Promise<void> | undefined {
    return this.#fresh(held) ? undefined : this.#confirm(held);
  }

  /**
   * As of the lease itself. A timer for nothing would keep the process up, and one for each of many short runs in a row
   * would cost as much as a superstep: the last one to leave has it looked after in a moment.
   */
  release(held: Held): void {
    this.#held.delete(held);
    if (this.#held.size > 0 || this.#leaving) return;
    this.#leaving = true;
    this.#ports.timers.after(0, () => {
      this.#leaving = false;
      if (this.#held.size === 0) this.close();
    });
  }

  close(): void {
    this.#cancelTimer?.();
    this.#cancelTimer = undefined;
    this.#held.clear();
  }

  #fresh(held: Held): boolean {
    const nowMs = this.#ports.clock.monotonicMs();
    this.#notePause(nowMs);
    return held.sentMs > this.#pausedMs && nowMs - held.sentMs < (this.#leaseMs * 2) / 3;
  }

  /** However many tasks ask at once, the store is asked once. */
  #confirm(held: Held): Promise<void> {
    held.confirming ??= patiently(this.#ports, () => this.#ask(held)).finally(() => {
      held.confirming = undefined;
    });
    return held.confirming;
  }

  async #ask(held: Held): Promise<void> {
    if (held.lost) throw held.lost;
    // No task starts after a stop.
    if (held.stop.stopped) return;
    if (!this.#held.has(held)) throw new AgentmaticError("FencedOut", "this process keeps no leases any more");
    const cause = await this.#renew([held]).catch((thrown: unknown) => thrown);
    if (held.lost) throw held.lost;
    if (this.#fresh(held)) return;
    throw new AgentmaticError("Unavailable", "the store did not confirm the lease in time", { cause });
  }

  #schedule(): void {
    if (this.#cancelTimer || this.#held.size === 0) return;
    this.#tickMs = this.#ports.clock.monotonicMs();
    this.#cancelTimer = this.#ports.timers.after(this.#periodMs, () => {
      this.#notePause(this.#ports.clock.monotonicMs());
      this.#cancelTimer = undefined;
      this.#schedule();
      // A slow store gets no second batch on top of the first.
      if (this.#renewing) return;
      this.#renewing = true;
      void this.#renewAll();
    });
  }

  get #periodMs(): number {
    return this.#leaseMs / renewalsPerLease;
  }

  #notePause(nowMs: number): void {
    if (this.#cancelTimer && nowMs - this.#tickMs > this.#periodMs * pauseFactor) {
      this.#pausedMs = nowMs;
      this.#tickMs = nowMs;
    }
  }

  /** Never rejects: a store out of reach only uses up the credit. */
  async #renewAll(): Promise<void> {
    try {
      await this.#renew([...this.#held]);
    } catch (thrown) {
      this.#ports.logger.log("warn", "leases were not renewed", { code: AgentmaticError.from(thrown).code });
    }
    this.#renewing = false;
  }

  async #renew(batch: readonly Held[]): Promise<void> {
    const sentMs = this.#ports.clock.monotonicMs();
    const results = await this.#saver.renew(batch.map(({ fence, runId }) => ({ fence, runId })));
    batch.forEach((held, index) => {
      const result = results[index];
      if (!result || !this.#held.has(held)) return;
      if (result.ok) {
        held.sentMs = Math.max(held.sentMs, sentMs);
        if (result.cancelRequested) held.stop.cancel();
      } else if (AgentmaticError.is(result.error, "FencedOut")) {
        this.#held.delete(held);
        held.lost = result.error;
        held.stop.stop(result.error);
      }
    });
  }
}
