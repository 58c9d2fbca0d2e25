/**
 * A tick lasts from the start of a function, or the delivery of an outcome, until the microtask queue is empty. Code in a tick reacts
 * only to stored facts. Code outside one was woken by I/O, a timer or another run.
 *
 * This is the one place where the engine relies on the order of microtasks: a callback that a microtask passes to `process.nextTick`
 * runs once that queue is empty, and before any timer or I/O callback.
 */
import { findNextTick } from "../../util/optional-runtime-apis.ts";

const nextTick = findNextTick();
const resolved = Promise.resolve();
/** The callbacks of `inOwnTick` that wait for the open tick to end. Each then begins a tick of its own. */
const waiting: (() => void)[] = [];
/** The number of the open tick, or else of the next one. */
let current = 0;
let isOpen = false;
let outcomeTick: number | undefined;

export const canSeeTicks: boolean = nextTick !== undefined;

/** Whether the kernel of any function has begun the open tick. No code in such a tick was woken by I/O. */
export function isOutcomeTick(): boolean {
  return isCurrentTick(outcomeTick);
}

export function isCurrentTick(tick: number | undefined): boolean {
  return isOpen && tick === current;
}

/** Returns the number of the open tick, and opens one if necessary. */
export function joinTick(): number {
  if (!isOpen && nextTick) {
    isOpen = true;
    void resolved.then(endAfterMicrotasks);
  }
  return current;
}

/**
 * Calls `run` at the start of a new tick, in the caller's async context. Two functions must not get outcomes in one tick, or a
 * limiter that they share could start a job of one in reaction to an outcome of the other.
 */
export function inOwnTick(run: () => void): void {
  if (isOpen) {
    void new Promise<void>((resolve) => waiting.push(resolve)).then(() => {
      endAfterMicrotasks();
      run();
    });
  } else {
    outcomeTick = joinTick();
    run();
  }
}

function endAfterMicrotasks(): void {
  nextTick!(endTick);
}

function endTick(): void {
  current++;
  isOpen = waiting.length > 0;
  if (!isOpen) return;
  outcomeTick = current;
  waiting.shift()!();
}
