/**
 * Hierarchical cancellation. The root scope stops a run attempt on a cancel request, a lost claim or an unreachable
 * store. Subgraphs use child scopes that end with the task attempt that started them.
 */
import { AgentmaticError } from "../../errors.ts";

/** This error and the next are shared, because capturing a stack trace costs as much as several supersteps. */
export const runEndedError: AgentmaticError = new AgentmaticError("Cancelled", "the run has ended");

export const graphEndedError: AgentmaticError = new AgentmaticError(
  "Cancelled",
  "Cancelled because the workflow or graph that started this work has ended",
);

export function attemptEndedError(): AgentmaticError {
  return new AgentmaticError(
    "Cancelled",
    "Cancelled because the attempt that started this work has failed or timed out",
  );
}

/** A reusable registration for `CancellationScope.race`. It holds the reject function of the current wait. */
export interface Waiter {
  reject: ((reason: unknown) => void) | undefined;
}

export class CancellationScope {
  #reason: unknown;
  #stopped = false;
  #abortsAtEnd = false;
  // Created on first use, because most nodes never read their signal and a controller costs as much as a superstep.
  #controller: AbortController | undefined;
  #waiters: Set<Waiter> | undefined;
  readonly #parent: CancellationScope | undefined;
  #children: Set<CancellationScope> | undefined;

  constructor(parent?: CancellationScope) {
    this.#parent = parent;
  }

  /** The scope of the whole run attempt. */
  get root(): CancellationScope {
    return this.#parent?.root ?? this;
  }

  /**
   * Creates a scope that stops with this one and can also be stopped alone. Call its `release` when its work is done.
   */
  createChild(): CancellationScope {
    const child = new CancellationScope(this);
    this.#children ??= new Set();
    if (this.#stopped) child.stop(this.#reason);
    else this.#children.add(child);
    return child;
  }

  release(): void {
    if (this.#parent) this.#parent.#children?.delete(this);
  }

  get stopped(): boolean {
    return this.#stopped;
  }

  get reason(): unknown {
    return this.#reason;
  }

  /** Whether any work can have seen the scope stop through its signal. */
  get hasAbortedSignal(): boolean {
    return this.#controller?.signal.aborted === true;
  }

  get signal(): AbortSignal {
    if (!this.#controller) {
      this.#controller = new AbortController();
      if (this.#stopped) this.#controller.abort(this.#reason);
    }
    return this.#controller.signal;
  }

  /** Stops the scope with a `Cancelled` error. */
  cancel(text = "the run was cancelled"): void {
    if (!this.#stopped) this.stop(new AgentmaticError("Cancelled", text));
  }

  /** Stops the scope, rejects its waiters and aborts its signal. Later calls have no effect. */
  stop(reason: unknown): void {
    if (this.#stopped) return;
    const waiters = this.#waiters;
    this.end(reason);
    if (waiters) for (const { reject } of waiters) reject?.(reason);
    this.#controller?.abort(reason);
  }

  /**
   * Closes the scope after normal completion. Child scopes are stopped, but this scope's signal is not aborted: nothing
   * was cancelled, and aborting adds about 10% latency when a hundred runs end together.
   */
  end(reason: unknown): void {
    if (this.#stopped) return;
    this.#stopped = true;
    this.#reason = reason;
    this.#waiters = undefined;
    if (this.#children) for (const child of this.#children) child.stop(reason);
    this.#children = undefined;
    if (this.#abortsAtEnd) this.#controller?.abort(reason);
  }

  /** Makes `end` abort the signal too, for work that has been left running. */
  abortAtEnd(): void {
    this.#abortsAtEnd = true;
  }

  /** Aborts the signal even if the scope has ended, for work that has outlived it. */
  abortLeftWork(reason: unknown): void {
    if (this.#stopped) this.#controller?.abort(reason);
  }

  throwIfStopped(): void {
    if (this.#stopped) throw this.#reason;
  }

  /**
   * Settles like `work`, or rejects as soon as the scope stops. Call `removeWaiter` afterwards if the scope outlives
   * the waiter.
   */
  race<T>(waiter: Waiter, work: Promise<T>): Promise<T> {
    if (this.#stopped) {
      work.catch(() => undefined);
      return Promise.reject(this.#reason);
    }
    if (!waiter.reject) {
      this.#waiters ??= new Set();
      this.#waiters.add(waiter);
    }
    return new Promise<T>((resolve, reject) => {
      waiter.reject = reject;
      work.then(resolve, reject);
    });
  }

  removeWaiter(waiter: Waiter): void {
    waiter.reject = undefined;
    this.#waiters?.delete(waiter);
  }
}

/**
 * Stops the scope when the signal aborts, with `text` as the error message. Returns a function that removes the
 * listener.
 */
export function stopOnAbort(signal: AbortSignal, scope: CancellationScope, text?: string): () => void {
  const onCancel = () => {
    if (AgentmaticError.is(signal.reason)) scope.stop(signal.reason);
    else scope.cancel(text);
  };
  signal.addEventListener("abort", onCancel, { once: true });
  if (signal.aborted) onCancel();
  return () => signal.removeEventListener("abort", onCancel);
}
