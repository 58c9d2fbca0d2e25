/**
 * Notices that the store has stopped answering this worker, long before its calls time out. Heartbeats report that, and a
 * coordinator that still reaches the store hands the worker's runs off (P30).
 */

import { AgentmaticError } from "../../../errors.ts";
import type { Ports } from "../../../ports.ts";
import type { Saver } from "../../../storage/checkpoint/saver.ts";

/** The wait is counted in timer ticks, so that a paused or blocked process reads its responses before it blames the store. */
const ticksUntilUnreachable = 6;
/** Without claims or renewals, only a probe can show that the store is back. */
const ticksPerProbe = 8;

export class StoreContactMonitor {
  readonly #saver: Pick<Saver, "identity">;
  readonly #ports: Ports;
  readonly #tickMs: number;
  #pendingCalls = 0;
  #hasFailed = false;
  #ticksSinceAnswer = 0;
  #ticksSinceCall = 0;
  #cancelTick: (() => void) | undefined;
  #closed = false;

  /** The store counts as unreachable once calls have had no answer for `limitMs`. */
  constructor(saver: Pick<Saver, "identity">, ports: Ports, limitMs: number) {
    this.#saver = saver;
    this.#ports = ports;
    this.#tickMs = limitMs / ticksUntilUnreachable;
  }

  get isUnreachable(): boolean {
    return this.#ticksSinceAnswer >= ticksUntilUnreachable;
  }

  /** Observes a store call. A rejection by the store is an answer too. */
  watch<T>(call: Promise<T>): Promise<T> {
    return this.#observe(call, true);
  }

  /** Observes a read that a cache may answer, so that only its failure or silence says anything about the store. */
  watchRead<T>(read: Promise<T>): Promise<T> {
    return this.#observe(read, false);
  }

  close(): void {
    this.#closed = true;
    this.#cancelTick?.();
  }

  #observe<T>(call: Promise<T>, provesContact: boolean): Promise<T> {
    this.#pendingCalls++;
    this.#ticksSinceCall = 0;
    this.#scheduleTick();
    const settle = (hasFailed: boolean) => {
      this.#pendingCalls--;
      if (hasFailed || provesContact) this.#hasFailed = hasFailed;
      if (!hasFailed && provesContact) this.#ticksSinceAnswer = 0;
    };
    call.then(
      () => settle(false),
      (thrown: unknown) => settle(AgentmaticError.is(thrown, "Unavailable", "DeadlineExceeded", "Timeout")),
    );
    return call;
  }

  #scheduleTick(): void {
    if (this.#closed) return;
    this.#cancelTick ??= this.#ports.timers.after(this.#tickMs, () => this.#tick(), { keepAlive: false });
  }

  #tick(): void {
    this.#cancelTick = undefined;
    if (this.#pendingCalls === 0 && !this.#hasFailed) {
      this.#ticksSinceAnswer = 0;
      return;
    }
    this.#ticksSinceAnswer++;
    this.#scheduleTick();
    if (++this.#ticksSinceCall >= ticksPerProbe && this.#pendingCalls === 0) void this.watch(this.#saver.identity());
  }
}
