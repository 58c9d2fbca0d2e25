/**
 * Keeps the identity of a memoized task, which belongs to whichever task calls it first:
 *
 * 1. Task A calls `token ??= ctx.task("token", …)`, and task B awaits the same promise.
 * 2. A finishes, and B pauses.
 * 3. The replay skips A's function, so B now makes the call.
 *
 * At step 1, B stores that it has used A's call. At step 3, B's call takes the ID of that call instead of one of B's positions.
 */
import { hashArguments } from "../durable-calls/call-signature.ts";
import type { TaskAttempt } from "../tasks/task-attempt.ts";
import type { Call } from "./replay-problems.ts";
import { StoredList } from "./stored-list.ts";

interface SharedCall {
  readonly taskId: string;
  /** A hash of the name, the arguments and the `id`. */
  readonly content: string;
  /** How many positions the user's own tasks had taken. An equal call that comes earlier is one of those. */
  readonly position: number;
}

export class SharedCalls {
  readonly #attempt: TaskAttempt;
  readonly #stored: StoredList<SharedCall>;
  /** The IDs of the shared calls that this attempt has made or awaited. */
  readonly #used: Set<string> = new Set();

  constructor(attempt: TaskAttempt) {
    this.#attempt = attempt;
    this.#stored = StoredList.open(attempt, "shared");
  }

  /** Notes that this attempt awaits a task that `maker` has called. */
  onAwaited(call: Call, taskId: string, maker: TaskAttempt): void {
    const attempt = this.#attempt;
    if (this.#used.has(taskId) || attempt.isOver) return;
    this.#used.add(taskId);
    // This attempt made the call in an earlier execution, and its later calls must keep their positions.
    if (taskId === `${attempt.taskId}/${attempt.positions.task}`) attempt.positions.task++;
    else if (!this.#stored.items.some((shared) => shared.taskId === taskId)) {
      const written = this.#stored.append([{ taskId, content: contentOf(call), position: attempt.positions.task }]);
      for (const { failures } of [attempt, maker]) failures.waitBeforeNextCall(written);
    }
  }

  /** Returns the ID of the other task's call that this call repeats, if there is one. */
  find(call: Call): string | undefined {
    if (call.kind !== "task" || this.#stored.items.length === 0) return undefined;
    const content = contentOf(call);
    const next = this.#attempt.positions.task;
    const shared = this.#stored.items.find(
      (each) => each.content === content && each.position <= next && !this.#used.has(each.taskId),
    );
    if (shared) this.#used.add(shared.taskId);
    return shared?.taskId;
  }
}

function contentOf({ name, args, id }: Call): string {
  return hashArguments([name, id ?? hashArguments(args)]);
}
