/**
 * Keeps the winner of a race between a call and a plain timer or I/O:
 *
 * 1. The function races a task against `setTimeout`, and the timer wins.
 * 2. The function makes its next call, outside a tick. That call overtakes the task, whose result is stored later.
 * 3. A replay would get the stored result at once, and take the other branch. So it gets it only once it has made that call again.
 */

import type { AgentmaticError } from "../../errors.ts";
import { sleep } from "../../ports.ts";
import type { Call } from "./call.ts";
import type { KernelParts } from "./dry-calls-interface.ts";
import type { Claim } from "./identity/call-names.ts";
import { outsideTick } from "./identity/call-order.ts";
import type { CallRequest } from "./identity/call-request.ts";
import { describeCall, patchOrRollBack, refusal } from "./identity/problems.ts";

/** How much longer than the first time a replay waits for a call. After that, a deploy or other data must have removed it. */
const marginMs = 2_000;

interface Overtaking {
  readonly slot: string;
  /** The time from the function's first durable call until this one. */
  readonly elapsedMs: number;
}

interface Expected extends Overtaking {
  /** The sequence number of the last outcome before the call. */
  readonly afterSeq: number;
}

export class OvertakingCalls {
  readonly #kernel: KernelParts;
  readonly #onRelease: () => void;
  readonly #startMs: number;
  /** The overtaking calls of earlier executions. The earliest is last. */
  #expected: Expected[] | undefined;
  #latest: (Overtaking & { readonly index: number }) | undefined;
  #hold: { readonly slot: string; readonly timer: AbortController } | undefined;
  /** The call that the replay has given up waiting for. */
  #missedSlot: string | undefined;

  constructor(kernel: KernelParts, onRelease: () => void) {
    this.#kernel = kernel;
    this.#onRelease = onRelease;
    this.#startMs = this.#nowMs;
  }

  /** Call this for each call. Returns the claim with the order to store, or an error if a race has another winner in this replay. */
  onCall(claim: Claim, request: CallRequest): Claim | AgentmaticError {
    const { slot, fields, ordered } = claim;
    const { names, position } = this.#kernel;
    const isOutsideTick = fields.order?.cause === outsideTick;
    if (slot === this.#hold?.slot) this.release();
    // The task has won the race this time and led to this call, but the call's stored result belongs to the timer's branch.
    if (slot === this.#missedSlot && !isOutsideTick && request.id === undefined && request.kind !== "wait") {
      const text = `${describeCall(request)} was first made after a timer or plain I/O had won a race, and this replay has another winner. ${patchOrRollBack}`;
      return refusal("replay-race-changed", text);
    }
    if (!isOutsideTick || names.order!.openCount === 1) return claim;
    const elapsedMs = Math.ceil(this.#nowMs - this.#startMs);
    this.#latest = { slot, elapsedMs, index: ordered!.index };
    return { ...claim, fields: { ...fields, order: { ...fields.order, overtakes: [position.highestSeq, elapsedMs] } } };
  }

  /** Adds the overtaking call to the outcome that is about to be stored, because a crash may prevent that call's own record. */
  beforeStore(call: Call): void {
    const [latest, { fields, ordered }] = [this.#latest, call];
    if (latest && latest.index > ordered!.index)
      call.fields = { ...fields, order: { ...fields.order, overtakenBy: [latest.slot, latest.elapsedMs] } };
  }

  /** Whether the outcome must wait for a call that the function has yet to make. */
  defers(call: Call): boolean {
    if (this.#hold) return true;
    const missing = this.#missedSlot === undefined && this.#findMissing(call);
    if (!missing) return false;
    const { signal, options } = this.#kernel.attempt;
    const hold = { slot: missing.slot, timer: new AbortController() };
    const onTimeout = () => {
      if (this.#hold !== hold) return;
      this.#missedSlot = hold.slot;
      this.release();
    };
    const stopped = AbortSignal.any([signal, hold.timer.signal]);
    this.#hold = hold;
    void sleep(options.scope.ports.timers, missing.elapsedMs + marginMs, stopped).then(onTimeout, onTimeout);
    return true;
  }

  /** The longest that an earlier execution took to make an overtaking call which this one has yet to make, or 0. */
  get expectedDelayMs(): number {
    const { reached } = this.#kernel.names;
    this.#expected ??= this.#listExpected();
    return this.#expected.reduce((ms, { slot, elapsedMs }) => (reached.has(slot) ? ms : Math.max(ms, elapsedMs)), 0);
  }

  release(): void {
    if (!this.#hold) return;
    this.#hold.timer.abort();
    this.#hold = undefined;
    this.#onRelease();
  }

  #findMissing({ seq, fields }: Call): Overtaking | undefined {
    if (!fields.order && this.#expected?.length === 0) return undefined;
    const { log, names } = this.#kernel;
    const isMissing = (slot: string) => !names.reached.has(slot) && !log.isDiscarded(slot);
    const [slot, elapsedMs = 0] = fields.order?.overtakenBy ?? [];
    if (slot && isMissing(slot)) return { slot, elapsedMs };
    this.#expected ??= this.#listExpected();
    while (this.#expected.length > 0 && !isMissing(this.#expected.at(-1)!.slot)) this.#expected.pop();
    const next = this.#expected.at(-1);
    return next && next.afterSeq < seq! ? next : undefined;
  }

  #listExpected(): Expected[] {
    const { log, earlierPauses } = this.#kernel;
    return [...log.unclaimedBySlot, ...log.listFailures(), ...earlierPauses.list()]
      .flatMap(([slot, { order }]) =>
        order?.overtakes ? { slot, afterSeq: order.overtakes[0], elapsedMs: order.overtakes[1] } : [],
      )
      .sort((a, b) => b.afterSeq - a.afterSeq);
  }

  get #nowMs(): number {
    return this.#kernel.attempt.options.scope.ports.clock.monotonicMs();
  }
}
