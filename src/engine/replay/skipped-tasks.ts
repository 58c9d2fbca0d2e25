/**
 * Notices a function that takes another path because a replay has skipped a finished task's writes to outer variables:
 *
 * 1. Task A runs `prices[1] ??= await ctx.task("price", load, 1)`, and finishes.
 * 2. The node finds price 1 in that cache, loads price 2, and pauses.
 * 3. The replay skips A's function, so the node now loads price 1, at the position that holds price 2.
 *
 * Such a call has the name of a skipped one, and contradicts the stored calls. It is refused and never matched, because nothing
 * shows which call filled the cache.
 */
import { type CallSignature, hashArguments } from "../durable-calls/call-signature.ts";
import type { Slot } from "../tasks/call-types.ts";
import type { TaskAttempt } from "../tasks/task-attempt.ts";
import type { Call, ReplayProblems } from "./replay-problems.ts";
import { StoredList } from "./stored-list.ts";

/** A call at which an execution paused. Every replay reaches it after the same number of tasks. */
export interface PausePoint {
  readonly call: string;
  readonly tasksBefore: number;
  /** A retry may rightly take another path. */
  readonly failureCount: number;
}

/** The argument hashes of each node's skipped tasks, by name. A node without nested tasks has no entry, and pays nothing. */
const skippedByNode: WeakMap<TaskAttempt, Map<string, Set<string | undefined>>> = new WeakMap();

export class SkippedTasks {
  readonly #attempt: TaskAttempt;
  readonly #problems: ReplayProblems;
  readonly #reached: Set<string> = new Set();
  readonly #replayedNames: Set<string> = new Set();

  constructor(attempt: TaskAttempt, problems: ReplayProblems) {
    this.#attempt = attempt;
    this.#problems = problems;
  }

  /** Notes a call that has its slot. Returns its place, if that is the same in every execution. */
  onCall({ kind, name }: Call, slot: Slot, isPastQuestion: boolean): PausePoint | undefined {
    const { positions, timing, failures, failureCount } = this.#attempt;
    const call = `${kind}/${name}/${slot}`;
    this.#reached.add(call);
    if (isPastQuestion || timing.hasPlainIo || failures.lastId !== undefined) return undefined;
    return { call, tasksBefore: kind === "task" && typeof slot === "number" ? slot : positions.task, failureCount };
  }

  onPause(point: PausePoint | undefined): void {
    if (!point || !skippedByNode.has(this.#attempt.root)) return;
    const stored = this.#pausePoints;
    if (stored.items.some(({ call, failureCount }) => call === point.call && failureCount === point.failureCount))
      return;
    // The point holds only for the order of results that led to it.
    const order = Promise.resolve(this.#attempt.failures.persistOrder());
    void this.#attempt.trackChild(order.then(() => stored.append([point])));
  }

  /** Call this before a task starts or is replayed. Returns what to store with its result. */
  checkTask(call: Call, taskId: string, slot: Slot, point: PausePoint | undefined): CallSignature | undefined {
    const { options, root } = this.#attempt;
    if (options.within && !skippedByNode.has(root)) skippedByNode.set(root, new Map());
    const skipped = typeof slot === "number" ? skippedByNode.get(root) : undefined;
    const stored = options.calls.stored(taskId);
    const argsHash = skipped && hashArguments(call.args);
    const skippedArguments = skipped?.get(call.name);
    const isOtherResult = stored?.argsHash !== undefined && stored.argsHash !== argsHash;
    if (point && isOtherResult && skippedArguments?.has(argsHash)) this.#problems.fail("replay-task-skipped", call);
    if (point && skippedArguments && this.#isExtra(point)) {
      // Unless a call of this name may have got another's result, the task only runs again, as it did up to release 0.3.
      if (this.#replayedNames.has(call.name)) this.#problems.fail("replay-task-skipped", call);
      this.#problems.failOrWarn("replay-task-skipped", call);
    }
    if (stored && skippedArguments) this.#replayedNames.add(call.name);
    if (stored) this.#skipTasksInside(taskId);
    return argsHash ? { argsHash } : undefined;
  }

  get #pausePoints(): StoredList<PausePoint> {
    return StoredList.open(this.#attempt, "pauses");
  }

  #isExtra({ tasksBefore, failureCount }: PausePoint): boolean {
    return this.#pausePoints.items.some(
      (pause) =>
        pause.failureCount === failureCount && pause.tasksBefore === tasksBefore && !this.#reached.has(pause.call),
    );
  }

  #skipTasksInside(taskId: string): void {
    const { options, root } = this.#attempt;
    for (let position = 0; ; position++) {
      const nested = options.calls.stored(`${taskId}/${position}`);
      if (!nested) return;
      const skipped = skippedByNode.get(root) ?? new Map<string, Set<string | undefined>>();
      skipped.set(nested.name, (skipped.get(nested.name) ?? new Set<string | undefined>()).add(nested.argsHash));
      skippedByNode.set(root, skipped);
      this.#skipTasksInside(`${taskId}/${position}`);
    }
  }
}
