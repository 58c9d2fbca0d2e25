/**
 * Refuses equal calls that a limiter has moved to each other's turns:
 *
 * 1. Job A pauses at a question, which frees its slot. Job B starts, and calls a task.
 * 2. After the answer, A keeps its slot and makes an equal call in that turn. B's call now follows A's result.
 *
 * A turn therefore identifies one of several equal calls only while each of them keeps its own.
 */
import type { CallOrigins } from "./call-origins.ts";
import type { LateCall } from "./late-call.ts";
import type { Call, ReplayProblems } from "../replay-problems.ts";

/** An earlier call with the name and arguments of the current one. */
export interface Repeat {
  readonly late: LateCall;
  readonly isInTurn: boolean;
  /** Whether a question may have freed a slot in its turn. */
  readonly followsQuestion: boolean;
  /** Whether several jobs are likely to make such a call. */
  readonly mayBeShared: boolean;
  /** The equal calls that preceded it and have missed their turns. */
  readonly overdue: readonly LateCall[];
}

export class QueuedJobs {
  /** Whether a call has been repeated in another turn. */
  hasMovedCall = false;
  readonly #origins: CallOrigins;
  readonly #problems: ReplayProblems;
  /** By content, an earlier call whose result another job may have got. */
  readonly #doubtful: Map<string, LateCall> = new Map();

  constructor(origins: CallOrigins, problems: ReplayProblems) {
    this.#origins = origins;
    this.#problems = problems;
  }

  /** Whether a call seems to come from another job than the earlier one, whose turn it has taken over. */
  isOtherJob(call: Call, { origin }: LateCall): boolean {
    if (this.#origins.isFromSameBranch(call, origin)) return false;
    return this.#origins.isFromOtherBranch(call, origin) || this.#origins.isShallower(call, origin);
  }

  /** Call this before a call gets the result of an equal one. */
  checkRepeat(call: Call, { late, isInTurn, followsQuestion, mayBeShared, overdue }: Repeat): void {
    this.hasMovedCall ||= !isInTurn;
    if (this.#origins.isFromSameBranch(call, late.origin)) return;
    const isOtherJob = followsQuestion && this.isOtherJob(call, late);
    if ((isOtherJob && mayBeShared) || overdue.some((each) => this.#isSameStatement(call, each))) this.#refuse(call);
    const mayBeQueued = !isInTurn || (followsQuestion && late.origin?.isResumed);
    if (isOtherJob || (mayBeQueued && !this.#origins.isSequential(call))) this.#doubtful.set(late.content, late);
  }

  /** Call this for a call that repeats none. It may be the job whose result an earlier call has got. */
  checkNew(call: Call, content: string): void {
    const late = this.#doubtful.get(content);
    if (late && this.#isSameStatement(call, late)) this.#refuse(call);
  }

  #isSameStatement(call: Call, { origin }: LateCall): boolean {
    const { site, hasOtherSource } = this.#origins.compare(call, origin);
    return site !== "other" || !hasOtherSource;
  }

  #refuse(call: Call): never {
    this.#problems.fail("replay-ambiguous-call", call);
  }
}
