/** Decides which of a function's failed calls run again in its retry: those that no other call has followed. */
import { AgentmaticError } from "../../../errors.ts";
import { collectCauses } from "../../records/calls/collect-causes.ts";
import { originalError } from "../../records/calls/stored-error.ts";
import { tagErrorHint } from "../../scope/wrap-node-errors.ts";
import type { Call } from "../call.ts";
import type { CallLog } from "../identity/call-log.ts";
import { describeCall } from "../identity/problems.ts";

/** Follows the call's name in the error of a run that a final failure has ended. Stored runs are recognized by it, so never change it. */
export const finalFailureHint = "again, because another call followed its failure";

const deferredErrors: WeakSet<object> = new WeakSet();

/** Keeps a call's failure retryable although other calls follow it. The function must then fail, once it has reported the error. */
export function keepRetryable(error: Error): void {
  deferredErrors.add(originalError(error) as object);
}

export class RetryableFailures {
  readonly #log: CallLog;
  #retryable: Call[] = [];
  /** How many of those preceded the latest call. */
  #followedCount = 0;
  readonly #finalByError: Map<unknown, Call> = new Map();

  constructor(log: CallLog) {
    this.#log = log;
  }

  add(call: Call): void {
    if (call.isFinal) this.#finalByError.set(errorOf(call), call);
    else this.#retryable.push(call);
  }

  /** Notes a call. Returns whether `markFollowed` now has work to do. */
  onCall(): boolean {
    this.#followedCount = this.#retryable.length;
    return this.#followedCount > 0;
  }

  /**
   * Makes the failures that a call has followed final. Call this at the end of a turn.
   *
   * @param thrown The function's error, if it has failed in this turn. Its causes stay retryable, because the call that followed
   * them did not come from the function continuing, but from a limiter's next job, for example.
   */
  markFollowed(thrown?: unknown): Promise<unknown> | undefined {
    if (this.#followedCount === 0) return undefined;
    const causes = collectCauses(thrown);
    const isHandled = (call: Call) => !causes.has(errorOf(call)) && !deferredErrors.has(errorOf(call) as object);
    const final = this.#retryable.slice(0, this.#followedCount).filter(isHandled);
    for (const call of final) this.add(Object.assign(call, { isFinal: true }));
    this.#retryable = this.#retryable.filter(({ isFinal }) => !isFinal);
    this.#followedCount = 0;
    return this.#log.markFinal(final.map(({ slot }) => slot));
  }

  /** Prepares the retry of a function that has failed with `thrown`. */
  async forget(thrown: unknown): Promise<void> {
    const causes = [...collectCauses(thrown)].flatMap((cause) => this.#finalByError.get(cause) ?? []);
    const final = causes.find((call) => !hasExceededBudget(call));
    if (final) {
      const hint = `No plain retry runs ${describeCall(final.request)} ${finalFailureHint}. Retry a workflow from that task, or put the retry policy on the task. See "Final failures" in the manual`;
      tagErrorHint(thrown, hint);
    }
    const calls = [...this.#retryable.splice(0), ...causes.filter(hasExceededBudget)];
    if (calls.some(({ child }) => child)) await Promise.all(calls.map((call) => call.child?.onRetry(call)));
    await this.#log.forgetFailures(calls.map(({ slot }) => slot));
  }
}

/** Such a call stays retryable with a larger budget, even if a `finally` block made a later call. A child's budget cannot be raised. */
function hasExceededBudget(call: Call): boolean {
  const error = errorOf(call);
  return AgentmaticError.is(error, "BudgetExceeded") && error.details.limit !== "child";
}

function errorOf({ outcome }: Call): unknown {
  return outcome && "thrown" in outcome ? outcome.thrown : undefined;
}
