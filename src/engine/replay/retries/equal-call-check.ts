/**
 * Refuses a retry whose equal tasks may have changed places. Only their order identifies them, and a call that now succeeds can change it:
 *
 * - Behind a limiter around each task, its branch enters the queue among the stored calls.
 * - In a loop over the successful or the failed items, it adds or removes one.
 */
import { hashArguments } from "../../durable-calls/call-signature.ts";
import type { Call, CallName, ReplayProblems } from "../replay-problems.ts";
import type { EarlierCall, EarlierCalls } from "./earlier-calls.ts";
import { type FailedBranches, isOnlyBranch } from "./failed-branches.ts";

export class EqualCallCheck {
  readonly #earlier: EarlierCalls;
  readonly #branches: FailedBranches;
  readonly #problems: ReplayProblems;
  /** By name and arguments, a call that was repeated from a queue, or in a loop after the failure. */
  readonly #repeated: Map<string, EarlierCall> = new Map();
  /** Those that a retried branch may have preceded in the queue. */
  readonly #overtakable: Set<string> = new Set();
  /** Those that have been repeated since a task last had to run. */
  readonly #listed: Set<string> = new Set();

  constructor(earlier: EarlierCalls, branches: FailedBranches, problems: ReplayProblems) {
    this.#earlier = earlier;
    this.#branches = branches;
    this.#problems = problems;
  }

  /** Call this before a call gets the result or the key of an equal one. */
  onRepeat(call: Call, earlier: EarlierCall): void {
    const { path, name, args, retriedCount } = earlier;
    if (retriedCount === this.#branches.retriedCount || (path && call.code?.hasSameCallee(path))) return;
    const isFinished = this.#earlier.resultOf(earlier) !== undefined;
    if (!isFinished) this.#listed.clear();
    if (this.#branches.loops.queuedNames.has(name)) this.#checkQueued(call, earlier);
    if (!path?.isLeftBehind && this.#branches.retries.mayChangeItemsOf(name, isOnlyBranch(call, this.#branches))) {
      if (isFinished) this.#listed.add(name + args);
      this.#repeated.set(name + args, earlier);
    }
  }

  /** Call this for a call that repeats none. It may be the one whose result another has got. */
  onNew(call: Call, args: string): void {
    const { isRepeating, isInFanOut } = this.#branches.loops;
    const extendsList = this.#listed.has(call.name + args) && (isRepeating || isInFanOut);
    if (extendsList || this.#overtakable.has(call.name + args)) this.#refuse(call);
    this.#listed.clear();
  }

  /** Call this when the function has returned. A stored call that is left over may be the one that it should have got. */
  checkReturn(): void {
    const resultOf = (earlier: EarlierCall) => hashArguments([this.#earlier.resultOf(earlier)?.result]);
    for (const left of this.#earlier.unclaimed) {
      const repeated = this.#repeated.get(left.name + left.args);
      const isEqual = repeated && repeated.path?.statements === left.path?.statements;
      if (isEqual && resultOf(repeated) !== resultOf(left)) this.#refuse({ kind: "task", name: left.name });
    }
  }

  #checkQueued(call: Call, earlier: EarlierCall): void {
    const { path, name, args } = earlier;
    const { retries } = this.#branches;
    if (path?.members && call.code?.members && !call.code.isFromOtherBranch(path)) return;
    const isReordered = retries.hasReorderedBefore(name);
    if (isReordered && this.#earlier.withArguments(name, args).length > 1) this.#refuse(call);
    if (isReordered || retries.hasOvertaken) this.#overtakable.add(name + args);
    this.#repeated.set(name + args, earlier);
  }

  #refuse(call: CallName): never {
    this.#problems.fail("replay-after-failure", call);
  }
}
