/**
 * Counts the calls of a closed function. After too many they stay pending instead of throwing, so that a loop that catches every error
 * cannot block the process.
 */
import { currentBranch, enterBranch } from "../../graph/nodes/body-context.ts";
import { hashArguments } from "../../records/calls/stored-call.ts";
import type { TaskAttempt } from "../../scope/task-attempt.ts";
import { canSeeTicks } from "../../scope/ticks.ts";
import type { CallRequest } from "../identity/call-request.ts";
import { manualSection } from "../identity/problems.ts";
import { locate } from "../identity/replay-warning.ts";
import { SynchronousPass } from "../identity/synchronous-pass.ts";

/** The limit in a paused workflow. It counts each async branch separately, because every job in a limiter's queue has to give back its slot. */
const maxPerBranch = 20;
/** The limit for any other function, and for a loop whose calls are in other branches than itself. */
const maxPerFunction = 20_000;
/** A function gets this far only if it ignores the pending promises. */
const endlessLoopCount = 50_000;

interface BranchRefusals {
  readonly owner: RefusedCalls;
  readonly count: number;
  readonly batch: SynchronousPass;
}

export class RefusedCalls {
  readonly #attempt: TaskAttempt;
  #count = 0;
  #seenWork: Set<string> | undefined;

  constructor(attempt: TaskAttempt) {
    this.#attempt = attempt;
  }

  get isEmpty(): boolean {
    return this.#count === 0;
  }

  /** Whether the call that is being refused must stay pending. */
  get isOverLimit(): boolean {
    return this.#count >= maxPerFunction || (this.#inBranch?.count ?? 0) > maxPerBranch;
  }

  add(): void {
    if (++this.#count === endlessLoopCount) this.#reportEndlessLoop();
  }

  /**
   * Call this in the async context of the function. Calls that are made together, as by `items.map`, count as one. An interrupt always
   * counts, because it throws before its loop reaches an `await`.
   */
  addToBranch(request: CallRequest): void {
    const earlier = this.#inBranch;
    const isInterrupt = request.kind === "wait" && request.name === "interrupt";
    // workerd has neither ticks nor `enterWith`.
    if (!canSeeTicks || (earlier?.batch.isOpen && !isInterrupt) || this.#isNewWork(request)) return;
    const refusals: BranchRefusals = { owner: this, count: (earlier?.count ?? 0) + 1, batch: new SynchronousPass() };
    if (!isInterrupt) refusals.batch.open();
    enterBranch(refusals);
  }

  /** Some queues, such as p-queue, start each job in the async context of the last one. Only an id or arguments tell those from a loop. */
  #isNewWork({ kind, name, id, args }: CallRequest): boolean {
    if (kind === "wait" || (id === undefined && args.length === 0)) return false;
    this.#seenWork ??= new Set();
    return this.#seenWork.size < this.#seenWork.add(`${name}/${id ?? hashArguments(args)}`).size;
  }

  get #inBranch(): BranchRefusals | undefined {
    const branch = currentBranch() as BranchRefusals | undefined;
    return branch?.owner === this ? branch : undefined;
  }

  /** Writes to the console, because the event loop will not turn again for the store, a process warning or a buffered logger. */
  #reportEndlessLoop(): void {
    const { runId } = this.#attempt.options.scope;
    console.error(
      `${locate(this.#attempt)}: run ${runId} blocks this process with a loop that catches its pause and never awaits. Begin the catch block with if (isGraphInterrupt(error)) throw error, and restart the process. See ${manualSection("replay-endless-loop")}`,
    );
  }
}
