/**
 * Keeps calls at their positions in a retry that leaves out what a branch did after its failure:
 *
 * 1. Branch A's task fails, and A calls a cleanup task. Branch B then calls its next task, and A rethrows the error.
 * 2. In the retry, A's task succeeds, so B's call arrives at the position of the cleanup.
 *
 * An attempt that fails or pauses therefore stores all calls since a branch's failure, each with the result that it followed. A call moves past
 * those that followed another result, unless it has their name, arguments and code. That exception covers a limiter's next call and
 * the calls after `Promise.allSettled`, which follow whichever result comes. A call that was passed keeps its position.
 */
import { type CodePath, hashArguments } from "../../durable-calls/call-signature.ts";
import { tracesShowBranches } from "../../durable-calls/stack-trace.ts";
import type { TaskAttempt } from "../../tasks/task-attempt.ts";
import type { Call, ReplayProblems } from "../replay-problems.ts";
import { StoredList } from "../stored-list.ts";
import type { BranchLoops, Iteration } from "./branch-loops.ts";

export interface FailedBranches {
  /** See `ResultOrder.isPastFailure`. */
  readonly isPastFailure: boolean;
  /** See `ResultOrder.retriedCount`. */
  readonly retriedCount: number;
  readonly hasRetriedBranch: boolean;
  /** Whether the function is reacting to a failure. */
  readonly isHandlingFailure: boolean;
  /** Whether the function has failed. Its other branches continue until the retry. */
  readonly hasFailed: boolean;
  /** See `ResultOrder.hasFailedBranch`. */
  readonly hasFailedBranch: boolean;
  /** Whether another result could have come before the latest one. */
  readonly hadRivals: boolean;
  /** See `RetryOrder.isCatchingUp`. */
  readonly isCatchingUp: boolean;
  readonly loops: BranchLoops;
  isRetrying(key: string): boolean;
  readonly turnsOfRetry: ReadonlySet<string>;
}

interface EarlierCall {
  readonly position: number;
  readonly width?: number;
  readonly name: string;
  /** A hash of the arguments, if it is known. */
  readonly args: string | undefined;
  readonly turn: string | undefined;
  readonly path: CodePath | undefined;
  /** Whether a failure led straight to the call. A failure and the later success start turns of the same name. */
  readonly isHandler?: boolean;
  /** What a retry has to reach before it can repeat the call. */
  readonly iteration?: Iteration | undefined;
  /** For a task that may be in a `finally` block, the number of calls up to it. It runs again if that number changes. */
  readonly cleanupIndex?: number;
  /** Set if the call itself starts an iteration. */
  readonly newIteration?: Iteration | undefined;
  /** For a handler, see `Step.awaitedBy`. */
  readonly awaitedBy?: string | undefined;
}

export class DisplacedCalls {
  readonly #attempt: TaskAttempt;
  readonly #kind: Call["kind"];
  readonly #problems: ReplayProblems;
  readonly #branches: FailedBranches;
  /** The names of the tasks before the first failure. Only these may be the items of a queue, which any branch can take. */
  readonly #queueNames: ReadonlyMap<string, readonly unknown[]>;
  readonly #stored: StoredList<EarlierCall>;
  readonly #earlier: ReadonlyMap<number, EarlierCall>;
  /** The names of this execution's calls since the first failure. */
  readonly #names: Set<string> = new Set();
  /** The names and sources of the calls that have been repeated with equal arguments. */
  readonly #stableNames: Set<string> = new Set();
  readonly #byTurn: ReadonlyMap<string | undefined, readonly EarlierCall[]>;
  readonly #unstored: EarlierCall[] = [];
  /** The latest tasks, if they are outside any loop or branch. */
  #trailing: EarlierCall[] = [];
  readonly #byContent: ReadonlyMap<string, readonly EarlierCall[]>;
  readonly #passed: Map<number, EarlierCall> = new Map();
  /** The positions of the calls that differed from a later one only in their callers. */
  readonly #equalPositions: Set<number> = new Set();
  /** Whether a call has followed another branch's result than before, as a limiter's can. A turn then no longer identifies one. */
  #hasMovedCall = false;
  /** The closures that have followed another result than before, each with the branch that made it now. */
  readonly #taken: { readonly earlier: EarlierCall; readonly members: string }[] = [];
  /** Whether a call has come from another branch than before. */
  #hasQueue = false;

  constructor(
    attempt: TaskAttempt,
    kind: Call["kind"],
    problems: ReplayProblems,
    branches: FailedBranches,
    queueNames: ReadonlyMap<string, readonly unknown[]>,
  ) {
    this.#queueNames = queueNames;
    this.#attempt = attempt;
    this.#kind = kind;
    this.#problems = problems;
    this.#branches = branches;
    this.#stored = StoredList.open(attempt, `${kind}s-after-failed-branch`);
    this.#earlier = new Map(this.#stored.items.map((earlier) => [earlier.position, earlier]));
    this.#byTurn = Map.groupBy(this.#earlier.values(), ({ turn }) => turn);
    this.#byContent = Map.groupBy(this.#earlier.values(), ({ name, args }) => name + args);
  }

  /** Warns of the stored calls that no call has repeated, although a similar one has run. */
  onReturned(): void {
    for (const earlier of this.#passed.values()) {
      const call = { kind: this.#kind, name: earlier.name };
      if (this.#equalPositions.has(earlier.position)) this.#problems.warnOncePerNode("replay-both-paths", call);
      else if (this.#names.has(call.name) && earlier.args !== hashArguments([]) && !mayHandleFailure(earlier))
        this.#problems.warnOncePerNode("replay-retry-arguments", call);
    }
  }

  get hasPassedCalls(): boolean {
    return this.#passed.size > 0;
  }

  /** Returns the earlier position that a call repeats. Otherwise moves the attempt's next position to the call's own. */
  align(call: Call): number | undefined {
    const passed = this.#branches.hasRetriedBranch ? this.#find(call, hashArguments(call.args)) : undefined;
    this.#names.add(call.name);
    return passed;
  }

  /** Notes the position that a call has taken. Those since `aligned` belong to a `catch` block before the first failed branch. */
  add({ name, args, width = 1, code }: Call, position: number, aligned: number): void {
    const { failures } = this.#attempt;
    const { isHandlingFailure: isHandler, hasFailed, hasFailedBranch, loops } = this.#branches;
    // An empty race takes no position, so a search could never move past it.
    if (width === 0 || this.#earlier.has(position)) return;
    for (let gap = aligned; gap < position; gap++)
      if (!this.#earlier.has(gap))
        this.#unstored.push({ position: gap, name: "", args: "", turn: undefined, path: undefined });
    this.#unstored.push({
      position,
      width,
      name,
      args: hashArguments(args),
      turn: loops.turn,
      path: code && (code.path ?? code.describe("")),
      iteration: loops.current?.iteration,
      newIteration: loops.newIteration,
      awaitedBy: loops.current?.awaitedBy,
      isHandler,
    });
    const mayCleanUp =
      this.#kind === "task" && code?.path && !code.members && !loops.isRepeating && !loops.hasFailedWithRivals;
    if (isHandler || !mayCleanUp) this.#trailing = [];
    if (mayCleanUp) this.#trailing.push({ ...this.#unstored.at(-1)!, cleanupIndex: this.#attempt.timing.callCount });
    // While the function is running, its failures are stored, and a replay repeats its calls.
    if (hasFailedBranch && (isHandler || hasFailed)) this.store(failures.persist());
  }

  /** Returns the earlier position of a call that an open question has overtaken in the retry. */
  takeEqual(call: Call): number | undefined {
    if (!this.#branches.hasRetriedBranch) return undefined;
    const args = hashArguments(call.args);
    const isDescribed = call.args.length > 0 && call.kind !== "wait";
    const candidates = [...this.#passed.values(), ...this.#ahead()].filter(
      (earlier) => earlier.args === args && this.#isEqual(call, args, earlier),
    );
    const isOnlyOne = call.kind === "task" && candidates.length === 1 && !this.#isNameShared(call);
    const equal = candidates.find((earlier) => isDescribed || isOnlyOne || this.#continuesBranch(earlier));
    if (!equal && candidates.length > 0 && call.kind === "task") this.#problems.fail("replay-after-failure", call);
    if (equal && isOnlyOne && !isDescribed && !this.#continuesBranch(equal))
      this.#problems.failOrWarn("replay-after-failure", call);
    return equal && this.#claim(equal);
  }

  /** Whether an attempt before the retry made an equal call in this turn, which has not been repeated yet. */
  isStoredInTurn(call: Call): boolean {
    const { positions } = this.#attempt;
    const isUnclaimed = ({ position }: EarlierCall) => position >= positions[this.#kind] || this.#passed.has(position);
    const inTurn =
      this.#byTurn.get(this.#branches.loops.turn)?.filter((each) => isUnclaimed(each) && this.#isInTurn(each)) ?? [];
    const args = inTurn.length > 0 ? hashArguments(call.args) : "";
    const isOwn = ({ path }: EarlierCall) => call.args.length > 0 || !call.code?.isFromOtherBranch(path);
    return inTurn.some((earlier) => isOwn(earlier) && this.#isEqual(call, args, earlier));
  }

  /** Likewise, for any later call of the current branch. */
  isStoredInBranch(call: Call): boolean {
    const args = hashArguments(call.args);
    const isOwn = (earlier: EarlierCall) => this.#isEqual(call, args, earlier) && this.#continuesBranch(earlier);
    return [...this.#passed.values(), ...this.#ahead()].some(isOwn);
  }

  /** The attempt's next call and its retry wait for the write. */
  store(precedingWrites: Promise<unknown> | undefined): void {
    const { failures, isOver } = this.#attempt;
    const { hasFailed, isHandlingFailure, loops } = this.#branches;
    if (hasFailed && !isHandlingFailure && !loops.hasFailedWithRivals) this.#unstored.push(...this.#trailing.splice(0));
    const calls = this.#branches.hasFailedBranch ? this.#unstored.splice(0) : [];
    if (calls.length === 0 || isOver) return;
    failures.waitBeforeNextCall(Promise.resolve(precedingWrites).then(() => this.#stored.append(calls)));
  }

  #find(call: Call, args: string): number | undefined {
    let next = this.#next;
    if (next && this.#isInTurn(next) && this.#isEqual(call, args, next)) return undefined;
    // Several branches may make equal calls. Only a limiter's keep their order, whichever result they follow.
    const showsBranch =
      (call.code?.showsBranch || this.#branches.loops.hasContinuations) &&
      !this.#hasQueue &&
      this.#branches.loops.overtaken.size === 0;
    const hasOwn = (call.args.length > 0 || showsBranch) && this.isStoredInTurn(call);
    if (!hasOwn && showsBranch) this.#checkTaken(call, args);
    const isEqual = (earlier: EarlierCall) =>
      this.#isEqual(call, args, earlier) && (!hasOwn || isQueued(earlier) || this.#isInTurn(earlier));
    const candidates = [...this.#passed.values()];
    const first = candidates.find(isEqual);
    const own =
      first &&
      !isQueued(first) &&
      candidates.find(
        (each) => each.args === first.args && each.name === first.name && this.#continuesBranch(each) && isEqual(each),
      );
    const passed = own || first;
    if (passed) {
      this.#checkDistinct(call, passed);
      return this.#claim(passed);
    }
    for (; next && !isEqual(next) && !this.#mayHaveChangedTo(call, args, next); next = this.#next) this.#pass(next);
    if (next) this.#checkDistinct(call, next);
    // The first call of an iteration rightly follows another result than before, which `strict` refuses at the next position.
    return next?.newIteration && !this.#isInTurn(next) ? this.#claim(next) : undefined;
  }

  /** Whether a call may repeat the earlier one with other arguments, such as a new timestamp. */
  #mayHaveChangedTo({ name, code }: Call, args: string, earlier: EarlierCall): boolean {
    if (this.#isShiftedCleanup(earlier)) return false;
    const { path, turn } = earlier;
    const { loops, isHandlingFailure } = this.#branches;
    // Outside any branch, the same statement may follow both a failure and its retry.
    const followsBoth =
      path?.isAwaited && !path.members && turn === loops.turn && code?.compareCode(path, false) === "same";
    if (!this.#isInTurn(earlier) && !followsBoth) return false;
    if (!this.#earlier.has(earlier.position)) return true;
    if (this.#hasMovedCall || earlier.name !== name || (earlier.path && code?.hasOtherSource(earlier.path)))
      return false;
    if (!followsBoth && !code?.isOutsideBranches && this.#stableNames.has(name + path?.source)) return false;
    const isEqualAhead = (each: EarlierCall) =>
      each.position >= earlier.position && each.name === name && each.args === args;
    return (followsBoth || earlier.isHandler === isHandlingFailure) && !this.#stored.items.some(isEqualAhead);
  }

  /** Whether other calls of this name have had other arguments, so that they are more than constants. */
  #hasVariedArguments({ name, args }: EarlierCall): boolean {
    const before = this.#queueNames.get(name);
    if (before && hashArguments(before) !== args) return true;
    return this.#stored.items.some((each) => each.name === name && each.args !== args);
  }

  #claim({ position }: EarlierCall): number {
    while (!this.#passed.delete(position)) this.#pass(this.#next!);
    return position;
  }

  #pass(next: EarlierCall): void {
    this.#passed.set(next.position, next);
    this.#attempt.positions[this.#kind] += next.width ?? 1;
  }

  #isEqual(call: Call, args: string, earlier: EarlierCall): boolean {
    if (earlier.name !== call.name || (earlier.args ?? args) !== args || this.#isOtherCall(call, earlier)) return false;
    if (call.args.length > 0) this.#stableNames.add(call.name + earlier.path?.source);
    if (!this.#isShiftedCleanup(earlier)) return true;
    this.#problems.warnOncePerNode("replay-both-paths", call);
    return false;
  }

  /** As in release 0.3, the last tasks before the function failed run again once the retry has done more work. */
  #isShiftedCleanup({ cleanupIndex }: EarlierCall): boolean {
    return (
      cleanupIndex !== undefined && cleanupIndex !== this.#attempt.timing.callCount && !this.#branches.loops.isRepeating
    );
  }

  /** May also report a doubt. Call it only for an earlier call with the same name and arguments. */
  #isOtherCall(call: Call, earlier: EarlierCall): boolean {
    const { code, args } = call;
    const { path, iteration } = earlier;
    if (path && code?.hasOtherSource(path) === false) this.#equalPositions.add(earlier.position);
    const isInTurn = this.#isInTurn(earlier);
    // Only unique arguments identify a call wherever it is.
    const isUnique = args.length > 0 && !this.#byContent.get(earlier.name + earlier.args)?.[1];
    const needsPlace = !isInTurn && (!isUnique || call.kind === "wait");
    const isAhead = !isInTurn && !this.#hasQueue && iteration && !this.#branches.loops.hasReached(iteration);
    if (isAhead && (needsPlace || this.#followsSameName(earlier) || isOnlyBranch(call, this.#branches))) return true;
    const mayBeConstant = needsPlace || (!isInTurn && this.#kind === "task" && !this.#hasVariedArguments(earlier));
    if (mayBeConstant && isAhead && !earlier.newIteration && this.#unclaimedBefore(earlier)) return true;
    // The other branches stand still meanwhile, and will make their own calls.
    if (mayBeConstant && this.#branches.isCatchingUp && this.#isInOtherBranch(earlier)) return true;
    // A counter among the arguments can make a call look like that of the next item.
    const hasOwnPlace = () =>
      this.#byTurn.get(this.#branches.loops.turn)?.some((each) => each.name === call.name && this.#isInTurn(each));
    if (this.#followsSameName(earlier) && hasOwnPlace() && isOnlyBranch(call, this.#branches)) return true;
    if (!path || !code || !(path.occurrence || needsPlace)) return false;
    const isDescribed = code.isDescribedBy(args, path);
    if (isInTurn) return code.compare(path, isDescribed) === "other";
    if (mayBeConstant && !isQueued(earlier) && this.#isInOtherIteration(earlier)) return true;
    const comparison = code.compareCode(path, isDescribed, earlier.turn === this.#branches.loops.turn);
    if (comparison === "other" || (needsPlace && comparison === "unknown" && this.#followsSameName(earlier)))
      return true;
    if (needsPlace && this.#unclaimedBefore(earlier) && code.hasOtherCaller(path)) return true;
    const mayChangeBranch = this.#hasQueue || this.#isOvertaken(earlier) || isQueued(earlier);
    if (mayChangeBranch || isUnique || call.kind === "wait" || !code.isFromOtherBranch(path)) return false;
    // The branches may be workers whose loop was not recognized.
    if (earlier.isHandler && this.#queueNames.has(call.name) && this.#branches.isRetrying(earlier.turn!))
      this.#problems.failOrWarn("replay-after-failure", call);
    return true;
  }

  #isInOtherBranch(earlier: EarlierCall): boolean {
    return !this.#hasQueue && this.#branches.loops.isPending(this.#firstUnclaimed(earlier).turn);
  }

  #isOvertaken({ newIteration }: EarlierCall): boolean {
    return newIteration !== undefined && this.#branches.loops.overtaken.has(newIteration.after);
  }

  get #next(): EarlierCall | undefined {
    return this.#callAt(this.#attempt.positions[this.#kind]);
  }

  *#ahead(): Generator<EarlierCall> {
    for (let next = this.#next; next; next = this.#callAt(next.position + (next.width ?? 1))) yield next;
  }

  /** Returns the call that an earlier execution made at a position. One that crashed has stored only its finished tasks. */
  #callAt(position: number): EarlierCall | undefined {
    const { options, taskId } = this.#attempt;
    const earlier = this.#earlier.get(position);
    if (earlier || this.#kind !== "task") return earlier;
    const stored = options.calls.stored(`${taskId}/${position}`);
    return (
      stored && { position, name: stored.name, args: stored.after?.[1], turn: stored.turn, path: stored.after?.[2] }
    );
  }

  #isInTurn({ turn, isHandler }: EarlierCall): boolean {
    return turn === this.#branches.loops.turn && (this.#branches.isHandlingFailure || !isHandler);
  }

  /** Whether the earlier call is in the current branch, apart from the calls that the retry has added or left out. */
  #continuesBranch(earlier: EarlierCall): boolean {
    const { turn, isHandler = false } = this.#firstUnclaimed(earlier);
    const { loops } = this.#branches;
    return turn === loops.turn || (isHandler && loops.relationTo(turn) !== undefined);
  }

  #firstUnclaimed(earlier: EarlierCall): EarlierCall {
    let first = earlier;
    for (let each = this.#unclaimedBefore(first); each; each = this.#unclaimedBefore(each)) first = each;
    return first;
  }

  /** Returns the call whose result the earlier one followed, unless this execution has repeated it. */
  #unclaimedBefore(earlier: EarlierCall): EarlierCall | undefined {
    const position = Number(earlier.turn?.replace(this.#kind, "") || Number.NaN);
    if (position >= earlier.position) return undefined;
    return position >= this.#attempt.positions[this.#kind] ? this.#earlier.get(position) : this.#passed.get(position);
  }

  /** Whether the earlier call followed a namesake of the current result's call, as in another use of one helper. */
  #followsSameName(earlier: EarlierCall): boolean {
    const before = this.#unclaimedBefore(earlier);
    return before !== undefined && before.name !== earlier.name && before.name === this.#branches.loops.current?.name;
  }

  /** Whether the earlier call belongs to another item or another failure than the current one. */
  #isInOtherIteration(earlier: EarlierCall): boolean {
    const { isHandlingFailure, turnsOfRetry, loops } = this.#branches;
    if (!this.#hasQueue && this.#followsSameName(earlier) && !this.#continuesBranch(earlier)) return true;
    const { isHandler, turn = "", iteration, awaitedBy = "" } = this.#firstUnclaimed(earlier);
    const isPastHandler = earlier.newIteration || earlier.iteration?.after !== iteration?.after;
    const { members } = earlier.path!;
    if (!isHandler)
      return (
        members !== "" &&
        !this.#hasMovedCall &&
        (loops.isPending(turn) || (!earlier.path!.branch && loops.isUncalled(turn)))
      );
    if (isPastHandler) return false;
    // A call after `Promise.all` or `allSettled` follows whichever member ends last.
    if (awaitedBy !== members && awaitedBy.endsWith(members)) return loops.hasLoopedSince(turn, members);
    const relation = loops.relationTo(turn);
    if (relation) return relation !== "follows";
    return isHandlingFailure && turnsOfRetry.has(turn) && !loops.hasFailed(turn);
  }

  /** Without arguments, nothing shows which of several branches now makes a call that followed another result. */
  #checkDistinct(call: Call, earlier: EarlierCall): void {
    if (this.#isInTurn(earlier)) return;
    const { args, code } = call;
    const hasMoved = !this.#continuesBranch(earlier);
    this.#hasMovedCall ||= hasMoved || (earlier.isHandler === true && args.length > 0);
    if (args.length > 0) return;
    const isOtherBranch = code?.isFromOtherBranch(earlier.path) === true;
    this.#hasQueue ||= isOtherBranch || (isQueued(earlier) && (hasMoved || !this.#branches.isCatchingUp));
    const mayBeOther = earlier.path?.branch === "failed" && (isOtherBranch || (hasMoved && !tracesShowBranches()));
    const isNameShared = this.#isNameShared(call);
    if (isOtherBranch && isNameShared && this.#isOvertaken(earlier)) this.#problems.fail("replay-after-failure", call);
    if (mayBeOther || (hasMoved && isNameShared)) this.#problems.failOrWarn("replay-after-failure", call);
    // The calls after a join may skip the `catch` block of any member.
    const skipped = this.#unclaimedBefore(earlier);
    if (hasMoved && isNameShared && skipped && !(skipped.isHandler && code?.showsBranch))
      this.#problems.fail("replay-order-changed", call);
    if (code?.showsBranch && (hasMoved || this.#unclaimedBefore(earlier)))
      this.#taken.push({ earlier, members: hasMoved ? code.members : "" });
  }

  #isNameShared({ name }: Call): boolean {
    return this.#queueNames.has(name) || this.#names.has(name);
  }

  /** Fails if a call has taken the position that another branch now asks for, since their traces ended too early to show that. */
  #checkTaken(call: Call, args: string): void {
    for (const taken of this.#taken) {
      const { earlier } = taken;
      const isOwner = this.#isInTurn(earlier) || (earlier.path?.members && call.code!.isFromOtherBranch(taken));
      if (isOwner && !call.code!.isFromOtherBranch(earlier.path) && this.#isEqual(call, args, earlier))
        this.#problems.fail("replay-after-failure", call);
    }
  }
}

/** Bun's traces show no members of `Promise.all`, so there only a rival result reveals another branch. */
export function isOnlyBranch({ code }: Pick<Call, "code">, { hadRivals }: FailedBranches): boolean {
  return code?.isOutsideBranches === true && (tracesShowBranches() || !hadRivals);
}

/** Whether the call may be in a `catch` or `finally` block, or otherwise use the failed call's outcome. */
function mayHandleFailure(earlier: EarlierCall): boolean {
  const { path, iteration, newIteration, isHandler } = earlier;
  if (!path?.branch) return path?.isAwaited === true && !path.members;
  return !newIteration && !isQueued(earlier) && (isHandler === true || !iteration);
}

function isQueued({ path }: EarlierCall): boolean {
  return path?.branch === "unknown";
}
