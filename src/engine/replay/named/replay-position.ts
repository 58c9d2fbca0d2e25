/** Knows whether a replay has got back to the point at which its function last stopped. */
import type { Call } from "./call.ts";
import type { CallLog } from "./call-log.ts";
import type { PausedCalls } from "./paused-calls.ts";

export class ReplayPosition {
  readonly #log: CallLog;
  readonly #paused: PausedCalls;
  readonly #reached: ReadonlySet<string>;
  /** The sequence number of the latest outcome that an earlier execution had got, or had been waiting for. */
  #lastSeq = 0;
  #hasResumed = false;

  /** `reached` has the slots of the calls that the attempt has made. */
  constructor(log: CallLog, paused: PausedCalls, reached: ReadonlySet<string>) {
    this.#log = log;
    this.#paused = paused;
    this.#reached = reached;
  }

  /** Call this when the function gets an outcome or an answer. */
  onOutcome({ slot, seq, isReplayed, child }: Pick<Call, "slot" | "seq" | "isReplayed" | "child">): void {
    // The interrupt of a wait for children does not name all of its calls.
    const endsPause = this.#paused.lastPause?.has(slot) === true || (child !== undefined && !isReplayed);
    if (isReplayed || endsPause) this.#lastSeq = seq ?? this.#lastSeq;
    this.#hasResumed ||= endsPause;
  }

  /** Whether an earlier execution had already passed this point. */
  get isInPast(): boolean {
    return (this.#paused.lastPause !== undefined && !this.#hasResumed) || !this.listAhead().next().done;
  }

  /** Yields the slots of the calls that an earlier execution made beyond this point. A deploy has removed the older ones. */
  *listAhead(): Generator<string> {
    for (const slot of this.#paused.lastPause ?? []) if (!this.#reached.has(slot)) yield slot;
    for (const [slot, { seq = 0 }] of this.#log.unclaimedBySlot) if (seq > this.#lastSeq) yield slot;
    for (const [slot, { seq = 0 }] of this.#log.listFailures())
      if (seq > this.#lastSeq && !this.#reached.has(slot)) yield slot;
  }
}
