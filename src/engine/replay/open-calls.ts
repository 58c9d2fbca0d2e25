/** The calls of one function whose outcomes it has yet to get, by what each is waiting for. */
import { IndexedHeap } from "../../util/indexed-heap.ts";
import type { Interrupt } from "../graph/nodes/node-context.ts";
import type { TaskAttempt } from "../scope/task-attempt.ts";
import { type Call, isNeeded } from "./call.ts";
import { isSleep } from "./identity/call-names.ts";
import type { TaskLimiter } from "./task-limiter.ts";

export class OpenCalls {
  readonly running: Set<Call> = new Set();
  readonly paused: Map<Call, readonly Interrupt[]> = new Map();
  readonly waitingForChild: Set<Call> = new Set();
  readonly awaitedByTasks: Set<Call> = new Set();
  /** The calls that have a sequence number. */
  readonly queue: IndexedHeap<Call> = new IndexedHeap((a, b) => a.seq! < b.seq!);
  /**
   * Set for the turn in which the function gets a failure, and holds its calls without an id. If the failure ends the function, a
   * limiter's next job must not take the number that the failed branch needs in a retry. A call with an id is held too once the body has read
   * the clock or a random value. Those derive from the failure, which a retry forgets, so the retry would read other values.
   */
  held: Map<Call, () => void> | undefined;
  limiter: TaskLimiter | undefined;
  readonly #attempt: TaskAttempt;

  constructor(attempt: TaskAttempt) {
    this.#attempt = attempt;
  }

  /** How many calls are running or about to be delivered. */
  get activeCount(): number {
    return this.running.size + this.queue.size;
  }

  get count(): number {
    return this.activeCount + this.paused.size + this.waitingForChild.size + (this.held?.size ?? 0);
  }

  get isIdle(): boolean {
    return this.activeCount === 0 && !this.held;
  }

  releaseHeld(): void {
    const { held } = this;
    this.held = undefined;
    for (const start of held?.values() ?? []) start();
  }

  awaitsPaused(candidates: Iterable<Call>): boolean {
    for (const call of candidates) if (this.paused.has(call) && this.canPause(call) && isNeeded(call)) return true;
    return false;
  }

  /** Nothing would wake a run that is not stored, so it sleeps in memory. */
  canPause({ request }: Call): boolean {
    return this.#attempt.options.scope.waits !== undefined || !isSleep(request);
  }
}
