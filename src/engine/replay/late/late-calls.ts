/**
 * Identifies the calls that follow an unanswered question. Their positions prove nothing:
 *
 * 1. Branch A calls `interrupt`, which throws.
 * 2. Branch B continues, and calls a task. This is a late call.
 * 3. After the answer, the replay continues A first, and A's next call arrives before B's.
 *
 * A late call therefore takes no position. It is stored with its name, its arguments and its turn, and a replay recognizes it by
 * those. All other calls precede the first unanswered question, so every later execution repeats them in the same order.
 */

import { hash } from "../../../util/string-hash.ts";
import { hashArguments } from "../../durable-calls/call-signature.ts";
import { plainIoTurn } from "../../durable-calls/call-timing.ts";
import type { Interrupt } from "../../graph/nodes/node-context.ts";
import type { CallKind, Slot } from "../../tasks/call-types.ts";
import type { TaskAttempt } from "../../tasks/task-attempt.ts";
import { CallOrigins } from "./call-origins.ts";
import { type LateCall, pauseTurn } from "./late-call.ts";
import { PooledCalls } from "./pooled-calls.ts";
import { QueuedJobs } from "./queued-jobs.ts";
import type { Call, CallName, ReplayProblems } from "../replay-problems.ts";
import type { FailedBranches } from "../retries/failed-branches.ts";
import { StoredList } from "../stored-list.ts";

/** A call that can be identified only when all calls of its turn are known. */
interface UndecidedCall {
  readonly call: Call;
  readonly content: string;
  /** See `LateCall.position`. Other calls may take positions before the turn ends. */
  readonly positionsTaken: number;
  readonly decided: PromiseWithResolvers<Slot>;
}

interface Turns {
  atTurnEnd(step: () => void): void;
  readonly branches: FailedBranches;
  /** See `DisplacedCalls.isStoredInTurn`. */
  hasPosition(call: Call): boolean;
  hasPositionInBranch(call: Call): boolean;
  hasAnyPosition(call: Call): boolean;
}

export class LateCalls {
  /** How many questions of this execution have been thrown at the function. */
  questionCount = 0;
  readonly #attempt: TaskAttempt;
  readonly #problems: ReplayProblems;
  readonly #turns: Turns;
  /** A later item replaces an earlier one with the same slot. */
  readonly #stored: StoredList<LateCall>;
  /** The late calls of earlier executions, by name. */
  readonly #earlier: Map<string, LateCall[]> = new Map();
  readonly #claimed: Set<LateCall> = new Set();
  /** The earlier calls that were claimed by a call with other arguments or in another turn. */
  readonly #inferred: Set<LateCall> = new Set();
  /** The earlier calls that a `finally` block has repeated from the same site, each with the turn in which it did. */
  readonly #repeatTurns: Map<LateCall, string> = new Map();
  readonly #passedTurns: Set<string> = new Set(["", pauseTurn]);
  /** The late calls of this execution. */
  readonly #made: Map<string, LateCall> = new Map();
  readonly #delivered: LateCall[] = [];
  readonly #origins: CallOrigins;
  /** The tasks and subgraphs of this execution that share a name with an earlier late call. */
  readonly #possibleRepeats: Map<string, CallName> = new Map();
  readonly #pooled: PooledCalls;
  readonly #jobs: QueuedJobs;
  readonly #namesBeforeQuestion: Set<string> = new Set();
  readonly #labelPrefix: string;
  #unstored: LateCall[] = [];
  #undecided: UndecidedCall[] = [];
  #trail = "";
  #callsInTurn = 0;
  /** The turn of the latest unanswered question. */
  #questionTurn: string | undefined;
  /** The turn of the latest answer. */
  #answerTurn: string | undefined;
  /** Whether equal sleeps have been restarted. Branches may then wake in a new order, so a call with new arguments is a new call. */
  #hasReplacedSleep: boolean;

  constructor(attempt: TaskAttempt, problems: ReplayProblems, turns: Turns) {
    this.#attempt = attempt;
    this.#problems = problems;
    this.#turns = turns;
    this.#origins = new CallOrigins(attempt);
    this.#pooled = new PooledCalls(this.#origins, turns.atTurnEnd);
    this.#jobs = new QueuedJobs(this.#origins, problems);
    this.#stored = StoredList.open(attempt, "late");
    this.#labelPrefix = `late-${this.#stored.items.length}`;
    this.#hasReplacedSleep = this.#stored.items.some(({ isReplaced }) => isReplaced);
    const latest = new Map(this.#stored.items.map((late) => [slotKey(late.kind, late.slot), late]));
    for (const late of latest.values()) if (!late.isReplaced) this.#addEarlier(late);
  }

  get isPastQuestion(): boolean {
    return this.questionCount > 0;
  }

  /** The turn of a late call that is made now. It is `pauseTurn` if a question's interrupt may have led to the call. */
  get lateTurn(): string | undefined {
    const { turn, hasPlainIo } = this.#attempt.timing;
    if (!this.isPastQuestion || hasPlainIo) return undefined;
    return turn === this.#questionTurn && this.#origins.isResumed ? pauseTurn : turn;
  }

  /** The late calls that occupy a position, because an earlier release made them. */
  get withPositions(): readonly LateCall[] {
    return this.#stored.items.filter(({ slot }) => typeof slot === "number");
  }

  /** Call this synchronously for every call that has no `id`. */
  onCall(call: Call): void {
    this.#callsInTurn++;
    const mayBeLate = this.isPastQuestion || this.#earlier.has(nameKey(call));
    if (!this.isPastQuestion && call.kind !== "wait") this.#namesBeforeQuestion.add(call.name);
    this.#origins.onCall(call, mayBeLate && call.kind !== "wait");
  }

  /** Warns if the function has returned without an earlier call that one of its new calls may have been a changed version of. */
  onReturned(): void {
    for (const [name, call] of this.#possibleRepeats)
      if (this.#earlier.get(name)!.some((late) => !this.#claimed.has(late)))
        this.#problems.warn("replay-call-changed", call);
  }

  /** Call this when the function has returned. Throws if a loop has made fewer equal calls than before (`pooled-calls.ts`). */
  checkReturn(): void {
    for (const late of [...this.#earlier.values()].flat()) {
      const isMissing = late.placeInLoop && !this.#claimed.has(late) && this.#hasPassed(late);
      const mayBeLeftOut = late.turn === pauseTurn || this.#followsRetriedFailure(late);
      if (isMissing && !mayBeLeftOut && this.#pooled.hasEqualCall(late))
        this.#problems.fail("replay-ambiguous-call", late);
    }
  }

  /** Returns the slot of the earlier late call that a task, subgraph or wait repeats, or undefined if it repeats none. */
  find(call: Call): Slot | Promise<Slot> | undefined {
    if (call.kind !== "wait" && this.#earlier.has(nameKey(call))) {
      this.#possibleRepeats.set(nameKey(call), call);
      this.#pooled.onCall(call, contentOf(this.#attempt, call));
    }
    const candidates = this.#candidatesFor(call);
    if (candidates.length === 0) return undefined;
    const content = contentOf(this.#attempt, call);
    // Equal sleeps are common, and can only be told apart by counting those of the whole turn.
    const repeated = call.name === "sleep" && call.kind === "wait" ? undefined : this.#findEqual(call, content);
    if (repeated && call.kind !== "wait") this.#checkRepeat(call, repeated);
    if (repeated && call.kind !== "wait" && !this.#attempt.timing.hasPlainIo)
      this.#checkJob(call, repeated, candidates);
    if (repeated) return this.#claimSafely(repeated);
    this.#jobs.checkNew(call, content);
    const pooled = this.#findPooled(call, content, candidates);
    if (pooled) return pooled;
    if (!candidates.some((late) => this.#mayBeChangedTo(call, late))) return this.#findQueued(call, candidates);
    const undecided = {
      call,
      content,
      positionsTaken: this.#attempt.positions[call.kind],
      decided: Promise.withResolvers<Slot>(),
    };
    if (this.#attempt.timing.turn === plainIoTurn && !candidates.some((late) => late.content === content))
      return undefined;
    if (this.#undecided.push(undecided) === 1) this.#turns.atTurnEnd(() => this.#decide());
    return undecided.decided.promise;
  }

  /** Like `find`, for a question, which cannot wait for the end of its turn. */
  findQuestion(call: Call): Slot | undefined {
    const candidates = this.#candidatesFor(call);
    if (candidates.length === 0) return undefined;
    // After the same questions and answers, the execution has repeated itself, even if the question has a new timestamp.
    const repeated =
      candidates.find(
        (late) =>
          late.trail === this.#trail &&
          this.#isInTurn(late) &&
          !this.#followsRetriedFailure(late) &&
          late.turn !== plainIoTurn,
      ) ?? this.#findEqual(call, contentOf(this.#attempt, call));
    if (!repeated && this.isPastQuestion) this.#checkLostQuestion(call, candidates);
    return repeated && this.#claim(repeated);
  }

  /** Adds a late call, which gets a label unless it keeps the position at which an earlier release stored it. */
  add(
    call: Call,
    position?: number,
    positionsTaken: number = this.#attempt.positions[call.kind],
    turn: string = this.#attempt.timing.turn,
  ): Slot {
    const { kind, name } = call;
    const { timing, failures } = this.#attempt;
    const content = contentOf(this.#attempt, call);
    const slot = position ?? `${this.#labelPrefix}-${this.#made.size}-${content.slice(0, 8)}`;
    const origin = this.#origins.originOf(call);
    const { loops } = this.#turns.branches;
    const late = {
      kind,
      name,
      slot,
      content,
      turn,
      position: position ?? positionsTaken,
      retriedCount: this.#turns.branches.retriedCount,
      indexInTurn: this.#callsInTurn - 1,
      ...(origin && { origin }),
      ...(origin && !this.#origins.isSequential(call) && { placeInLoop: loops.placeInLoop }),
      ...(failures.currentOccurrence && {
        occurrence: failures.currentOccurrence,
        failedTurn: loops.failedTurn,
        iteration: loops.current?.iteration,
      }),
      ...(timing.turn === pauseTurn && this.#namesBeforeQuestion.has(name) && { isQueued: true as const }),
      ...(this.questionCount > 1 && { followsSeveralQuestions: true as const }),
    };
    const isQuestion = kind === "wait" && name === "interrupt";
    this.#made.set(slotKey(kind, slot), isQuestion ? { ...late, trail: this.#trail } : late);
    // Most late questions never reach the caller, and need no record.
    if (!isQuestion || position !== undefined) this.#store(late);
    return slot;
  }

  /** Treats calls that release 0.3 stored by position as late calls. */
  adopt(calls: readonly LateCall[]): void {
    for (const late of calls) {
      this.#addEarlier(late);
      this.#store(late);
    }
  }

  onQuestion(slot: Slot, isAnswered: boolean): void {
    // A late question that never reached the caller gets a new label in each execution.
    this.#trail = hash(`${this.#trail}/${isAnswered ? slot : ""}`);
    if (isAnswered) {
      this.#answerTurn = this.#attempt.timing.turn;
      return;
    }
    this.questionCount++;
    this.#questionTurn = this.#attempt.timing.turn;
    this.#origins.onUnansweredQuestion();
  }

  /** Returns the name of the turn that a call's result starts. Equal late sleeps share one, since they replace each other. */
  onDelivered(kind: CallKind, slot: Slot, key: string): string {
    const late = this.#made.get(slotKey(kind, slot));
    if (late && this.isPastQuestion) this.#delivered.push(late);
    return late?.kind === "wait" && late.name === "sleep" ? late.content : key;
  }

  /** Call this when no further turn can start. Returns whether a call has been waiting for one. */
  releaseWaitingCall(): boolean {
    return this.#pooled.release();
  }

  onTurn(turn: string): void {
    this.#pooled.release(turn);
    this.#callsInTurn = 0;
    if (this.#earlier.size > 0) this.#passedTurns.add(turn);
  }

  /** Call this when the function has thrown these interrupts. */
  onInterrupted(interrupts: readonly Interrupt[]): void {
    for (const late of this.#delivered.splice(0)) if (!late.isUnwinding) this.#store({ ...late, isUnwinding: true });
    for (const late of this.#made.values()) {
      const isRaised = late.trail !== undefined && interrupts.some(({ id }) => id.endsWith(`${late.slot}!0`));
      if (isRaised && !this.#claimed.has(late)) this.#store(late);
    }
  }

  /** A question after a task that runs again in every execution would be new each time, and never get its answer. */
  #checkLostQuestion(call: Call, candidates: readonly LateCall[]): void {
    const content = contentOf(this.#attempt, call);
    const isLost = (late: LateCall) => !this.#claimed.has(late) && this.#followsSkippedCall(late);
    if (candidates.filter((late) => late.content === content && isLost(late)).length > 1)
      this.#problems.fail("replay-ambiguous-call", call);
  }

  #candidatesFor(call: Call): readonly LateCall[] {
    const earlier = this.#earlier.size > 0 && this.#earlier.get(nameKey(call));
    if (!earlier) return [];
    // After plain I/O, a call may overtake those that preceded it, and only its arguments identify it.
    const mayOvertake = this.#attempt.timing.hasPlainIo && call.args.length > 0;
    const mayHaveMoved = this.#mayHaveMoved(call);
    return earlier.filter((late) => mayOvertake || this.#isDue(late) || (mayHaveMoved && this.#precedesRetry(late)));
  }

  /** Whether a retry may have brought the call to another turn, where its arguments can still identify it. */
  #mayHaveMoved(call: Call): boolean {
    return this.#isDescribed(call) && call.kind !== "wait" && !this.#turns.hasPosition(call);
  }

  #precedesRetry(late: LateCall): boolean {
    return (late.retriedCount ?? 0) < this.#turns.branches.retriedCount;
  }

  /** Whether the calls that preceded this one have been made. */
  #isDue(late: LateCall): boolean {
    if (late.position <= this.#attempt.positions[late.kind]) return true;
    if (!this.#precedesRetry(late)) return false;
    return this.#isInTurn(late) ? (late.indexInTurn ?? 0) < this.#callsInTurn : this.#followsRetriedFailure(late);
  }

  /** Throws if this execution has more equal calls than the earlier ones had, so that any of them could be the new one. */
  #findEqual(call: Call, content: string): LateCall | undefined {
    const equal = this.#candidatesFor(call).filter(
      (late) => late.content === content && !this.#isOtherCall(call, late),
    );
    const unclaimed = equal.filter((late) => !this.#claimed.has(late));
    const inTurn = unclaimed.find((late) => this.#isInTurn(late));
    if (inTurn) return inTurn;
    const { turn, hasPlainIo } = this.#attempt.timing;
    const isSurplus = (late: LateCall) => {
      // A loop may pass through the same `finally` block again in a later turn.
      const repeatTurn = this.#repeatTurns.get(late);
      if (repeatTurn === undefined && this.#inferred.has(late)) return true;
      return (repeatTurn ?? late.turn) === turn && turn !== plainIoTurn;
    };
    if (equal.some((late) => this.#claimed.has(late) && isSurplus(late)))
      this.#problems.fail("replay-ambiguous-call", call);
    const continued = !this.#isDescribed(call) && this.#findAfterRetry(call, unclaimed);
    if (continued) return continued;
    if (call.kind !== "wait" && unclaimed.length > 0 && this.#turns.hasPositionInBranch(call)) return undefined;
    // A call in a `finally` block moves to a later turn once the question is answered.
    const moved =
      unclaimed.find((late) => late.turn === plainIoTurn || hasPlainIo || this.#hasPassed(late)) ??
      unclaimed.find((late) => this.#followsSkippedCatch(call, late)) ??
      unclaimed.find(
        (late) => (this.#precedesRetry(late) || this.#followsRetriedFailure(late)) && this.#mayHaveMoved(call),
      );
    if (moved && call.args.length === 0) this.#problems.failIfStrict("replay-ambiguous-call", call);
    if (moved && call.args.length === 0 && this.#followsRetriedFailure(moved)) {
      if (this.#attempt.failures.currentOccurrence) return undefined;
      this.#problems.failOrWarn("replay-after-failure", call);
    }
    if (!moved && !hasPlainIo && this.#isAnonymous(call, content)) this.#checkNextItem(call, unclaimed);
    return moved && call.kind !== "wait" && !hasPlainIo ? this.#chooseBranch(call, moved, equal) : moved;
  }

  #checkJob(call: Call, late: LateCall, candidates: readonly LateCall[]): void {
    const equal = candidates.filter(({ content }) => content === late.content);
    const overdue = equal.slice(0, equal.indexOf(late)).filter((each) => this.#isOverdue(each, late));
    const hasRivals = equal.length > 1 || this.#pooled.repeated.has(late.content);
    const isInTurn = this.#isInTurn(late);
    // The call of a `finally` block can rightly come from another depth.
    const isFixed = !late.isUnwinding && !this.#followsRetriedFailure(late);
    this.#jobs.checkRepeat(call, {
      late,
      isInTurn,
      followsQuestion: late.turn === pauseTurn || (isInTurn && late.turn === this.#answerTurn),
      mayBeShared:
        hasRivals || (isFixed && (call.args.length === 0 || this.#problems.isStrict || !this.#hasResult(late))),
      overdue,
    });
  }

  /** An unfinished task would send its key at once, although a later call of this turn may show that it belongs to another. */
  #claimSafely(late: LateCall): Slot | Promise<Slot> {
    const slot = this.#claim(late);
    if (late.kind === "wait" || this.#attempt.timing.turn !== this.#answerTurn || this.#hasResult(late)) return slot;
    return new Promise((resolve, reject) =>
      this.#turns.atTurnEnd(() => (this.#problems.error ? reject(this.#problems.error) : resolve(slot))),
    );
  }

  #hasResult({ slot }: LateCall): boolean {
    return this.#attempt.options.calls.stored(`${this.#attempt.taskId}/${slot}`) !== undefined;
  }

  /** Whether a call should have been repeated before `next`. All pauses share one turn, which shows nothing about that. */
  #isOverdue(late: LateCall, next: LateCall): boolean {
    if (this.#claimed.has(late) || this.#isInTurn(late)) return false;
    return this.#hasPassed(late) || (next.turn === pauseTurn && late.placeInLoop === "first");
  }

  /** Whether a call's arguments may identify it. */
  #isDescribed(call: Call): boolean {
    return call.args.length > 0 && (call.kind === "wait" || !this.#isAnonymous(call, contentOf(this.#attempt, call)));
  }

  /** Whether other calls share a call's name, and its arguments do not tell them apart. */
  #isAnonymous(call: Call, content: string): boolean {
    const namesakes = this.#earlier.get(nameKey(call))!;
    const hasRivals = namesakes.length > 1 || this.#pooled.repeated.has(content);
    return hasRivals && (call.args.length === 0 || namesakes.every((late) => late.content === content));
  }

  /** Identifies a call whose arguments another branch's loop has used in a later turn (`pooled-calls.ts`). */
  #findPooled(call: Call, content: string, candidates: readonly LateCall[]): Promise<Slot> | undefined {
    const pooled = this.#pooled;
    const [equal, other] = candidates.filter((late) => late.content === content && !this.#claimed.has(late));
    if (!equal || other || pooled.repeated.has(content) || !pooled.hasEqualCall(equal)) return undefined;
    const hasShifted = pooled.hasMovedItem || this.#jobs.hasMovedCall || this.#precedesRetry(equal);
    const mayMove =
      call.args.length > 0
        ? equal.placeInLoop || hasShifted
        : (equal.placeInLoop ?? this.#turns.branches.loops.placeInLoop) === "first";
    const { turn } = this.#attempt.timing;
    const mayBeWorker = call.args.length > 0 && turn === this.#answerTurn && equal.origin?.members;
    if (!(mayMove || mayBeWorker) || this.#turns.hasAnyPosition(call)) return undefined;
    const position = this.#attempt.positions[call.kind];
    return pooled.decideAfter(equal.turn, () => {
      if (this.#claimed.has(equal) || !(mayMove || this.#hasPassed(equal)))
        return this.add(call, undefined, position, turn);
      pooled.hasMovedItem = true;
      return this.#claim(equal);
    });
  }

  /** Throws if an answered branch may be taking an item that another worker has finished (`pooled-calls.ts`). */
  #checkNextItem(call: Call, unclaimed: readonly LateCall[]): void {
    const { loops } = this.#turns.branches;
    const others = unclaimed.filter((late) => this.#pooled.hasEqualCall(late));
    if (others.some((late) => (late.placeInLoop ?? loops.placeInLoop) === "first") && !this.#turns.hasPosition(call))
      this.#problems.fail("replay-ambiguous-call", call);
  }

  /** Finds a closure that a retried branch had reached after its failure, by itself or as the last member of `Promise.all`. */
  #findAfterRetry(call: Call, unclaimed: readonly LateCall[]): LateCall | undefined {
    const { loops, isHandlingFailure } = this.#turns.branches;
    const candidates = unclaimed.filter(
      (late) =>
        (this.#followsRetriedFailure(late) || (this.#precedesRetry(late) && this.#hasPassed(late))) &&
        this.#origins.compare(call, late.origin).site === "same" &&
        !this.#origins.isFromOtherBranch(call, late.origin),
    );
    if (candidates.length === 0 || this.#turns.hasPositionInBranch(call)) return undefined;
    const own = candidates.find(
      (late) => this.#followsRetriedFailure(late) && loops.relationTo(late.failedTurn) === "follows",
    );
    if (own || isHandlingFailure) return own;
    const joined = candidates.find(({ turn, failedTurn }) => !loops.isPending(turn) && !loops.isPending(failedTurn));
    if (joined) this.#problems.failOrWarn("replay-after-failure", call);
    return joined;
  }

  /** The `finally` blocks of several branches run in the order of the answers, so only their sites tell equal calls apart. */
  #chooseBranch(call: Call, moved: LateCall, equal: readonly LateCall[]): LateCall {
    const rivals = equal.filter((late) => late.turn === moved.turn);
    if (rivals.length === 1 || !rivals.some((late) => late.followsSeveralQuestions)) return moved;
    const [own, other] = rivals.filter((late) => this.#origins.compare(call, late.origin).site === "same");
    if (own && !other && !this.#claimed.has(own)) return own;
    const { options, taskId } = this.#attempt;
    const outcomes = rivals.map(({ slot }) => {
      const stored = options.calls.stored(`${taskId}/${slot}`);
      return stored ? hashArguments([stored.result]) : slot;
    });
    if (new Set(outcomes).size === 1 || !rivals.some((late) => late.isUnwinding)) return moved;
    // A limiter starts its calls in one order, whichever answer comes first.
    if (moved.isQueued) this.#problems.failOrWarn("replay-ambiguous-call", call);
    else this.#problems.fail("replay-ambiguous-call", call);
    return moved;
  }

  /** A limiter starts its next call after a result instead of after the pause, perhaps with a new timestamp in its arguments. */
  #findQueued(call: Call, candidates: readonly LateCall[]): Slot | undefined {
    const next = candidates.find((late) => late.isQueued && !this.#claimed.has(late));
    if (!next || this.#attempt.timing.hasPlainIo || candidates.some((late) => late.isUnwinding)) return undefined;
    if (this.#origins.compare(call, next.origin).site !== "same" || this.#mayBeOtherJob(call, next)) return undefined;
    if (this.#turns.hasAnyPosition(call)) return undefined;
    this.#problems.failOrWarn("replay-call-changed", call);
    return this.#claim(next);
  }

  /** Whether the code shows that a call is not the earlier one, although its name and arguments are equal. */
  #isOtherCall(call: Call, late: LateCall): boolean {
    const { site, hasOtherSource } = this.#origins.compare(call, late.origin);
    const mayBeFromCatch = this.#followsRetriedFailure(late) && !this.#isDescribed(call);
    const isAhead = late.iteration && !this.#isInTurn(late) && !this.#turns.branches.loops.hasReached(late.iteration);
    if (mayBeFromCatch && isAhead) return true;
    // Branches may reach one memoized or queued call from different places, so a sibling's call must also differ in its function.
    return site === "other" && (hasOtherSource || late.isUnwinding === true || mayBeFromCatch);
  }

  /** A `finally` block repeats its call after the answer. A `catch` block does not, so an equal call may only share its name. */
  #checkRepeat(call: Call, late: LateCall): void {
    const { site, hasOtherSource, hasOtherCallers } = this.#origins.compare(call, late.origin);
    if (late.isUnwinding && hasOtherCallers) this.#problems.fail("replay-ambiguous-call", call);
    if ((late.isUnwinding || late.turn === pauseTurn) && site === "same")
      this.#repeatTurns.set(late, this.#attempt.timing.turn);
    const mayBeFromCatch = late.isUnwinding && call.args.length === 0;
    if (mayBeFromCatch && hasOtherSource && site !== "same") this.#problems.fail("replay-ambiguous-call", call);
    // Sites also look the same if both traces end inside a helper function.
    const isInDoubt = site === "unknown" || (mayBeFromCatch && this.#isInTurn(late) && !this.isPastQuestion);
    if ((late.isUnwinding && isInDoubt) || hasOtherSource || site === "other")
      this.#problems.warn("replay-ambiguous-call", call);
  }

  /** Whether a call with other arguments, such as a new timestamp, may repeat the earlier one. */
  #mayBeChangedTo(call: Call, late: LateCall): boolean {
    if (this.#claimed.has(late) || !this.#isInTurn(late) || this.#followsRetriedFailure(late)) return false;
    const isDue = this.#attempt.timing.hasPlainIo || this.#isDue(late);
    return isDue && !this.#mayBeOtherJob(call, late) && this.#origins.compare(call, late.origin).site !== "other";
  }

  /** A retried or answered job holds a limiter's slot for longer, so another job may now make the call of this turn. */
  #mayBeOtherJob(call: Call, late: LateCall): boolean {
    if (call.kind === "wait") return false;
    if (this.#precedesRetry(late) || this.#jobs.isOtherJob(call, late)) return true;
    // The statement's arguments do not change if it has already repeated a call exactly.
    return this.#earlier
      .get(nameKey(call))!
      .some((each) => each.origin?.source === late.origin?.source && this.#pooled.hasEqualCall(each));
  }

  #decide(): void {
    const groups = Map.groupBy(this.#undecided.splice(0), ({ call }) => nameKey(call));
    for (const group of groups.values()) {
      try {
        this.#decideChanged(group[0]!.call.name === "sleep" ? this.#decideEqualSleeps(group) : group);
      } catch (thrown) {
        for (const { decided } of group) decided.reject(thrown);
      }
    }
  }

  /**
   * Matches the sleeps of one turn with earlier sleeps of the same length. If there are more now, any could be the new one, so all
   * start again and none ends early. Returns the sleeps that have no earlier equal.
   */
  #decideEqualSleeps(sleeps: readonly UndecidedCall[]): readonly UndecidedCall[] {
    return [...Map.groupBy(sleeps, ({ content }) => content)].flatMap(([content, group]) => {
      const equal = this.#leftInTurn(group[0]!.call).filter((late) => late.content === content);
      if (equal.length === 0) return group;
      const isRepeated = group.length <= equal.length;
      this.#hasReplacedSleep ||= !isRepeated;
      for (const late of isRepeated ? [] : equal) {
        this.#claimed.add(late);
        this.#store({ ...late, isReplaced: true });
      }
      for (const [index, { call, decided, positionsTaken }] of group.entries())
        decided.resolve(isRepeated ? this.#claim(equal[index]!) : this.add(call, undefined, positionsTaken));
      return [];
    });
  }

  /**
   * Identifies calls of one name that equal no earlier call. If as many earlier calls of this turn are unclaimed, these calls repeat
   * them with changed arguments. If none is unclaimed, these calls are new.
   */
  #decideChanged(group: readonly UndecidedCall[]): void {
    if (group.length === 0) return;
    const { call } = group[0]!;
    // A `finally` block may pass the answer to its task, so its call with other arguments is a new one.
    const mayRepeat = (late: LateCall, each: Call) =>
      !late.isUnwinding &&
      (late.turn !== pauseTurn || this.#origins.compare(each, late.origin).site === "same") &&
      this.#mayBeChangedTo(each, late);
    const left = this.#leftInTurn(call).filter(
      (late) => !this.#hasReplacedSleep && group.some((each) => mayRepeat(late, each.call)),
    );
    if (left.length > 0 && left.length !== group.length && left[0]!.turn !== undefined)
      this.#problems.fail("replay-ambiguous-call", call);
    if (left.length > 0) this.#problems.failIfStrict("replay-ambiguous-call", call);
    for (const [index, { call: each, decided, positionsTaken }] of group.entries()) {
      const late = left[index];
      if (late?.placeInLoop && this.#pooled.hasEqualCall(late)) this.#problems.fail("replay-ambiguous-call", each);
      if (late) this.#inferred.add(late);
      if (late?.origin) this.#problems.warn("replay-call-changed", each);
      decided.resolve(late ? this.#claim(late) : this.add(each, undefined, positionsTaken));
    }
  }

  #leftInTurn(call: Call): LateCall[] {
    return this.#candidatesFor(call).filter((late) => !this.#claimed.has(late) && this.#isInTurn(late));
  }

  #claim(late: LateCall): Slot {
    this.#claimed.add(late);
    if (late.isUnwinding || !this.#isInTurn(late)) this.#inferred.add(late);
    this.#made.set(slotKey(late.kind, late.slot), late);
    return late.slot;
  }

  #isInTurn({ turn }: LateCall): boolean {
    return turn === undefined || turn === this.#attempt.timing.turn;
  }

  /** Such a call may have come from a `catch` block that this execution leaves out. */
  #followsRetriedFailure({ occurrence }: LateCall): boolean {
    return occurrence !== undefined && !this.#attempt.failures.hasOccurred(occurrence);
  }

  #hasPassed({ turn = "" }: LateCall): boolean {
    return this.#passedTurns.has(turn);
  }

  /** A `finally` block follows the calls of its `catch` block, which an answered question no longer enters. */
  #followsSkippedCatch(call: Call, late: LateCall): boolean {
    const mayFollow = late.isUnwinding || late.followsSeveralQuestions || this.#followsRetriedFailure(late);
    if (!mayFollow || this.#origins.compare(call, late.origin).site !== "same") return false;
    return this.#followsSkippedCall(late);
  }

  #followsSkippedCall(late: LateCall): boolean {
    const byTurn = new Map([...this.#earlier.values()].flat().map((each) => [`${each.kind}:${each.slot}`, each]));
    const preceding = ({ turn = "" }: LateCall) => byTurn.get(turn);
    for (let before = preceding(late); before && !this.#claimed.has(before); before = preceding(before))
      if (this.#hasPassed(before)) return true;
    return false;
  }

  #addEarlier(late: LateCall): void {
    const name = nameKey(late);
    if (!this.#earlier.has(name)) this.#earlier.set(name, []);
    this.#earlier.get(name)!.push(late);
  }

  /** The calls of one turn share a write. If a crash kept only some of them, the rest would look like new, equal calls. */
  #store(late: LateCall): void {
    if (this.#unstored.push(late) > 1) return;
    const written = Promise.withResolvers<void>();
    this.#attempt.failures.waitBeforeNextCall(written.promise);
    this.#turns.atTurnEnd(() => {
      const { isAbandoned, options } = this.#attempt;
      const calls = this.#unstored.splice(0);
      written.resolve(isAbandoned || options.scope.cancellation.stopped ? undefined : this.#stored.append(calls));
    });
  }
}

/** The formula is that of `CallSignature.key`, so that the calls of release 0.3 can be recognized too. */
function contentOf({ taskId }: TaskAttempt, { name, args }: Call): string {
  return hash(`${taskId}/${name}/${hashArguments(args)}`);
}

function nameKey({ kind, name }: CallName): string {
  return `${kind}/${name}`;
}

function slotKey(kind: CallKind, slot: Slot): string {
  return `${kind}${slot}`;
}
