/**
 * Delivers the results of a task that has no children yet. Concurrent results arrive one at a time, and their order is stored
 * before the task's next call or interrupt. Sequential calls are neither delayed nor cause a write.
 */
import { isGraphInterrupt } from "../../graph/nodes/node-context.ts";
import { drainMicrotasks } from "../durable-calls/call-timing.ts";
import type { CallKind } from "../execution/run-scope-types.ts";
import type { TaskAttempt } from "../tasks/task-attempt.ts";
import { type CallRef, ResultOrder } from "./result-order.ts";

export class ResultSequencer {
  readonly order: ResultOrder;
  readonly #attempt: TaskAttempt;
  readonly #heldInterrupts: (() => void)[] = [];
  /** Includes interrupted calls, which a later execution delivers. */
  #undelivered = 0;
  #activity = 0;
  #isRunning = false;
  #isLegacy: boolean | undefined;
  #wakeSuccessor: (() => void) | undefined;

  constructor(attempt: TaskAttempt) {
    this.#attempt = attempt;
    this.order = new ResultOrder(attempt);
  }

  onCalled(kind: CallKind, work: Promise<unknown>): CallRef {
    const call = this.order.onCalled(kind, work);
    this.#undelivered++;
    this.#activity++;
    if (this.order.isReplaying) {
      const wake = () => this.#wake();
      wake();
      work.then(wake, wake);
    }
    return call;
  }

  /** Resolves when it is the turn of this result. Returns undefined if that is now. */
  holdResult(call: CallRef, hasFailed: boolean): Promise<void> | undefined {
    if (this.#attempt.isAbandoned) return undefined;
    if (!this.#isRunning && !this.order.isReplaying) {
      this.order.onDelivered(call, hasFailed);
      this.#onDelivered();
      return undefined;
    }
    this.#wake();
    const turn = this.order.hold(call, hasFailed);
    if (!turn) this.#undelivered--;
    return turn;
  }

  /** Keeps an interrupt from overtaking the results that arrived before it. */
  holdInterrupt(): Promise<void> | undefined {
    if (this.#wakeSuccessor || !this.order.hasHeld) return undefined;
    return new Promise((release) => this.#heldInterrupts.push(release));
  }

  /** Leaves all further deliveries to the task's `ChildWaiter`. */
  handOver(wakeSuccessor: () => void): void {
    this.#wakeSuccessor = wakeSuccessor;
    this.#releaseInterrupts();
  }

  #onDelivered(): void {
    if (--this.#undelivered === 0) return;
    // Releases before 0.3 stored no order. Their calls keep their positions only if results arrive as they did then.
    this.#isLegacy ??= this.order.isMissing;
    if (this.#isLegacy) return;
    this.#attempt.failures.persistWithNextCall(() => this.order.storeDelivered());
    this.#wake();
  }

  #wake(): void {
    this.#activity++;
    if (this.#wakeSuccessor) this.#wakeSuccessor();
    else if (!this.#isRunning) void this.#run();
  }

  async #run(): Promise<void> {
    this.#isRunning = true;
    this.#attempt.beforeSettling ??= (failure) => this.#beforeSettling(failure);
    for (;;) {
      await drainMicrotasks(() => this.#activity);
      if (this.#wakeSuccessor) return;
      if (this.#attempt.isAbandoned) this.order.releaseAll();
      const released = this.order.releaseNext();
      if (!released) break;
      if (released === "new") this.#onDelivered();
      else this.#undelivered--;
    }
    this.#isRunning = false;
    if (!this.order.hasHeld) this.#releaseInterrupts();
  }

  #releaseInterrupts(): void {
    for (const release of this.#heldInterrupts.splice(0)) release();
  }

  /** Lets the other branches of an interrupted task make their calls, so that the task waits for those. */
  async #beforeSettling(failure: { readonly thrown: unknown } | undefined): Promise<void> {
    if (isGraphInterrupt(failure?.thrown)) await this.holdInterrupt();
    // A call that the task did not await starts only after this write.
    await this.#attempt.failures.persisting;
    if (this.#wakeSuccessor) await this.#attempt.beforeSettling?.(failure);
  }
}
