/**
 * Without `strict`, only its stored arguments can put a call back in order after concurrent I/O. This check warns when a replay
 * reaches a call for which that fails:
 *
 * - It has no arguments, or those of another call.
 * - The attempt that crashed saw no such I/O, because it ended before the task that was awaited with it. That attempt has therefore
 *   stored no arguments for its unfinished tasks.
 */
import { hashArguments } from "../durable-calls/call-signature.ts";
import type { TaskAttempt } from "../tasks/task-attempt.ts";
import type { Call, ReplayProblems } from "./replay-problems.ts";

export class ConcurrentIoCheck {
  readonly #attempt: TaskAttempt;
  readonly #problems: ReplayProblems;
  readonly #contents: Set<string> = new Set();
  #lacksSignatures: boolean | undefined;

  constructor(attempt: TaskAttempt, problems: ReplayProblems) {
    this.#attempt = attempt;
    this.#problems = problems;
  }

  /** Call this for each call without an `id` that follows plain I/O. */
  onCall(call: Call): void {
    const { options, timing, taskId } = this.#attempt;
    const isReplay = options.retryAttempt > 1 || !options.location.fresh;
    if (!isReplay || (call.kind === "wait" && call.name === "sleep")) return;
    const content = call.kind + call.name + hashArguments(call.args);
    const isAnonymous = call.args.length === 0 || this.#contents.has(content);
    this.#contents.add(content);
    if (!timing.hasConcurrentIo) return;
    const { timings } = options.calls.signaturesOf(taskId);
    this.#lacksSignatures ??= options.scope.attempt > 1 && timings.has("overlapping") && !timings.has("concurrent");
    if (isAnonymous || this.#lacksSignatures) this.#problems.warnOncePerNode("replay-after-plain-io", call);
  }
}
