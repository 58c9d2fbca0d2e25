/**
 * A pause costs a wake-up and a replay, so a workflow spends its short sleeps in memory. The sleep's outcome is stored first, with
 * its due time, and the function gets it at that time. A replay after a crash or hand-off thus waits only for the rest.
 */
import { sleep } from "../../../ports.ts";
import type { TaskAttempt } from "../../scope/task-attempt.ts";
import type { CallRequest } from "../identity/call-request.ts";

const minPausedSleepMs = 1_000;
/** A loop must pause sometimes, to free its slot and to reach a newer release. */
const maxSleptInMemoryMs = 10_000;

/**
 * Whether a wait of this function may end without a pause. Under a timeout or a graph's step limit it may not, because those measure the
 * work between two pauses. In a turn it may not either, because a turn must refuse short and long waits alike.
 */
export function maySkipPause(attempt: TaskAttempt): boolean {
  const { scope, location } = attempt.options;
  if (attempt.outer || !location.plan.functional || location.plan.isTurn) return false;
  if (attempt.timeout || scope.deadlineMs !== undefined) return false;
  return !scope.draining() && scope.drainLeftMs?.() === undefined;
}

/** Returns whether the sleep stays in memory, and if so counts it. */
export function admitShortSleep(attempt: TaskAttempt, { args: [time] }: CallRequest, untilMs: number): boolean {
  const { waits, ports } = attempt.options.scope;
  if (!waits || !maySkipPause(attempt)) return false;
  // The time that is left of a duration would depend on the machine's load.
  const delayMs = Math.max(1, typeof time === "number" ? time : untilMs - ports.clock.wallMs());
  if (delayMs >= minPausedSleepMs || waits.sleptInMemoryMs + delayMs > maxSleptInMemoryMs) return false;
  waits.sleptInMemoryMs += delayMs;
  return true;
}

/** Rejects if the attempt is stopped. The clock that chose `untilMs` may be ahead of this one, so the wait is limited. */
export async function finishShortSleep({ options, signal }: TaskAttempt, untilMs: number): Promise<void> {
  const { clock, timers } = options.scope.ports;
  const leftMs = Math.min(minPausedSleepMs, untilMs - clock.wallMs());
  if (leftMs > 0) await sleep(timers, leftMs, signal);
}
