/**
 * Keeps a replay from waiting where the first execution did not:
 *
 * 1. Runs share a throttle, which compares the clock with the time of its latest call.
 * 2. A run wakes after a week. Its replay gives the throttle the time of a week ago, so the throttle sets a timer for a week.
 * 3. The replay has nothing else to do, and first made its next call without any timer. So that timer fires now.
 *
 * A timeout looks the same while a busy limiter delays the replay. The first execution has set that timer too, so it stores the delays of
 * its timers, and a replay skips only the others.
 */
import type { EarlyFire } from "../../../run/globals/body/body-globals-interface.ts";
import { patchRecordName } from "../../../storage/checkpoint/format/patch-records.ts";
import { outsideBody } from "../../graph/nodes/body-context.ts";
import { formatSlot, hashName } from "../../records/calls/slot.ts";
import type { TaskAttempt } from "../../scope/task-attempt.ts";
import { replayOf } from "../replay.ts";

/** A timer may also be the timeout of I/O that the first execution found cached. That I/O gets this long, until a timer has been skipped. */
const graceMs = 250;
/** Limits the records of one execution, because a backoff with jitter has a new delay each time. */
const maxStoredDelays = 100;

export class TimerSkipper {
  readonly #attempt: TaskAttempt;
  /** Ordered by their due times, so that they fire in the order that waiting would give them. */
  readonly #timers: { readonly dueMs: number; readonly fire: EarlyFire }[] = [];
  /** The delays of the timers that this execution has set beyond the replayed part. */
  readonly #newDelaysMs: Set<number> = new Set();
  readonly #unsavedDelaysMs: number[] = [];
  #isWatching = false;
  #hasSkipped = false;

  constructor(attempt: TaskAttempt) {
    this.#attempt = attempt;
  }

  /** Call this when the body sets a timer. Returns whether that may have to fire early. */
  onTimer(delayMs: number): boolean {
    const { isRepeating, log } = replayOf(this.#attempt);
    if (isRepeating) return log.find(slotOfDelay(delayMs)) === undefined;
    if (this.#newDelaysMs.has(delayMs) || this.#newDelaysMs.size >= maxStoredDelays) return false;
    this.#newDelaysMs.add(delayMs);
    this.#unsavedDelaysMs.push(delayMs);
    return false;
  }

  /** Call this before each durable call. The records may wait for the next write, since only a replay of that write needs them. */
  saveDelays(): void {
    const replay = replayOf(this.#attempt);
    const record = { name: patchRecordName, outcome: { value: true } };
    for (const slot of this.#unsavedDelaysMs.splice(0).map(slotOfDelay))
      if (!replay.log.find(slot)) outsideBody(() => replay.storeFirst(replay.log.save(slot, record, "waits", true)));
  }

  add(delayMs: number, fire: EarlyFire): void {
    const dueMs = this.#attempt.options.scope.ports.clock.monotonicMs() + delayMs;
    this.#timers.splice(this.#timers.findLastIndex((each) => each.dueMs <= dueMs) + 1, 0, { dueMs, fire });
    if (!this.#isWatching) outsideBody(() => this.#checkAfter(this.#hasSkipped ? 1 : graceMs));
  }

  #checkAfter(delayMs: number): void {
    const { callCount, options } = this.#attempt;
    this.#isWatching = true;
    options.scope.ports.timers.after(delayMs, () => this.#check(callCount), { keepAlive: false });
  }

  #check(lastCallCount: number): void {
    const replay = replayOf(this.#attempt);
    if (replay.isClosed || this.#attempt.isOver || !replay.isRepeating) this.#timers.length = 0;
    const isActive = this.#attempt.callCount !== lastCallCount || replay.activeCallCount > 0;
    const hasFired = !isActive && this.#timers.length > 0 && replay.isNextCallFromTick && this.#fireEarliest();
    this.#hasSkipped ||= hasFired;
    this.#isWatching = false;
    if (this.#timers.length > 0) this.#checkAfter(this.#hasSkipped && (hasFired || isActive) ? 1 : graceMs);
  }

  #fireEarliest(): boolean {
    while (this.#timers.length > 0) if (this.#timers.shift()!.fire()) return true;
    return false;
  }
}

function slotOfDelay(delayMs: number): string {
  return formatSlot(hashName(["timer", String(delayMs)]), 0);
}
