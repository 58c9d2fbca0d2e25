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
import { branchOf, readFrames, tracesShowBranches } from "../../durable-calls/stack-trace.ts";
import type { TaskAttempt } from "../../tasks/task-attempt.ts";
import type { Call, ReplayProblems } from "../replay-problems.ts";
import { StoredList } from "../stored-list.ts";

export interface FailedBranches {
  /** See `ResultOrder.isPastFailedBranch`. */
  readonly isPastFailedBranch: boolean;
  /** See `ResultOrder.retriedCount`. */
  readonly retriedCount: number;
  readonly hasRetriedBranch: boolean;
  /** Whether the function is reacting to the failure of one of several branches. */
  readonly isHandlingFailure: boolean;
  /** Whether the function has failed. Its other branches continue until the retry. */
  readonly hasFailed: boolean;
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
}

export class DisplacedCalls {
  readonly #attempt: TaskAttempt;
  readonly #kind: Call["kind"];
  readonly #problems: ReplayProblems;
  readonly #branches: FailedBranches;
  /** The names of the tasks before the first failure. Only these may be the items of a queue, which any branch can take. */
  readonly #queueNames: ReadonlySet<string>;
  readonly #stored: StoredList<EarlierCall>;
  readonly #earlier: ReadonlyMap<number, EarlierCall>;
  /** The names of this execution's calls since the first failure. */
  readonly #names: Set<string> = new Set();
  readonly #byTurn: ReadonlyMap<string | undefined, readonly EarlierCall[]>;
  readonly #unstored: EarlierCall[] = [];
  readonly #passed: Map<number, EarlierCall> = new Map();
  /** The positions of the calls that differed from a later one only in their callers. */
  readonly #equalPositions: Set<number> = new Set();
  /** Whether a call has followed another branch's result than before, as a limiter's can. A turn then no longer identifies one. */
  #hasMovedCall = false;

  constructor(
    attempt: TaskAttempt,
    kind: Call["kind"],
    problems: ReplayProblems,
    branches: FailedBranches,
    queueNames: ReadonlySet<string>,
  ) {
    this.#queueNames = queueNames;
    this.#attempt = attempt;
    this.#kind = kind;
    this.#problems = problems;
    this.#branches = branches;
    this.#stored = StoredList.open(attempt, `${kind}s-after-failed-branch`);
    this.#earlier = new Map(this.#stored.items.map((earlier) => [earlier.position, earlier]));
    this.#byTurn = Map.groupBy(this.#earlier.values(), ({ turn }) => turn);
  }

  /** The names of the stored calls that no call has repeated, although one had their function and arguments. */
  get passedEqualCalls(): readonly string[] {
    return [...this.#equalPositions].flatMap((position) => this.#passed.get(position)?.name ?? []);
  }

  /** Returns the earlier position that a call repeats. Otherwise moves the attempt's next position to the call's own. */
  align(call: Call): number | undefined {
    const passed = this.#branches.hasRetriedBranch ? this.#find(call, hashArguments(call.args)) : undefined;
    this.#names.add(call.name);
    return passed;
  }

  /** Notes the position that a call has taken. Those since `aligned` belong to a `catch` block before the first failed branch. */
  add({ name, args, width = 1, code }: Call, position: number, aligned: number): void {
    const { timing, failures } = this.#attempt;
    const { isHandlingFailure: isHandler, hasFailed } = this.#branches;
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
      turn: timing.turn,
      path: code?.path,
      isHandler,
    });
    // While the function is running, its failures are stored, and a replay repeats its calls.
    if (isHandler || hasFailed) this.store(failures.persist());
  }

  /** Returns the earlier position of a call that an open question has overtaken in the retry. */
  takeEqual(call: Call): number | undefined {
    if (!this.#branches.hasRetriedBranch) return undefined;
    const args = hashArguments(call.args);
    const isDescribed = call.args.length > 0 && call.kind !== "wait";
    const candidates = [...this.#passed.values(), ...this.#ahead()].filter(
      (earlier) => earlier.args === args && this.#isEqual(call, args, earlier),
    );
    const equal = candidates.find((earlier) => isDescribed || this.#continuesBranch(earlier));
    if (!equal && candidates.length > 0 && call.kind === "task")
      this.#problems.failOrWarn("replay-after-failure", call);
    if (!equal) return undefined;
    while (!this.#passed.delete(equal.position)) this.#pass(this.#next!);
    return equal.position;
  }

  /** Whether an attempt before the retry made an equal call in this turn, which has not been repeated yet. */
  isStoredInTurn(call: Call): boolean {
    const { positions, timing } = this.#attempt;
    const isUnclaimed = ({ position }: EarlierCall) => position >= positions[this.#kind] || this.#passed.has(position);
    const inTurn = this.#byTurn.get(timing.turn)?.filter((each) => isUnclaimed(each) && this.#isInTurn(each)) ?? [];
    const args = inTurn.length > 0 ? hashArguments(call.args) : "";
    return inTurn.some((earlier) => this.#isEqual(call, args, earlier));
  }

  /** The attempt's next call and its retry wait for the write. */
  store(precedingWrites: Promise<unknown> | undefined): void {
    const { failures, isOver } = this.#attempt;
    const calls = this.#unstored.splice(0);
    if (calls.length === 0 || isOver) return;
    failures.waitBeforeNextCall(Promise.resolve(precedingWrites).then(() => this.#stored.append(calls)));
  }

  #find(call: Call, args: string): number | undefined {
    let next = this.#next;
    if (next && this.#isInTurn(next) && this.#isEqual(call, args, next)) return undefined;
    // Several branches may make equal calls. Only a limiter's keep their order, whichever result they follow.
    const hasOwn = call.args.length > 0 && this.isStoredInTurn(call);
    const isQueued = (earlier: EarlierCall) => earlier.path?.branch === "unknown";
    const isEqual = (earlier: EarlierCall) =>
      (!hasOwn || isQueued(earlier) || this.#isInTurn(earlier)) && this.#isEqual(call, args, earlier);
    const candidates = [...this.#passed.values()];
    const first = candidates.find(isEqual);
    const own = first && !isQueued(first) && candidates.find((each) => this.#continuesBranch(each) && isEqual(each));
    const passed = own || first;
    if (passed) {
      this.#checkDistinct(call, passed);
      this.#passed.delete(passed.position);
      return passed.position;
    }
    for (; next && !isEqual(next) && !this.#mayHaveChangedTo(call, args, next); next = this.#next) this.#pass(next);
    if (next) this.#checkDistinct(call, next);
    return undefined;
  }

  /** Whether a call may repeat the earlier one with other arguments, such as a new timestamp. */
  #mayHaveChangedTo({ name, code }: Call, args: string, earlier: EarlierCall): boolean {
    if (!this.#isInTurn(earlier)) return false;
    if (!this.#earlier.has(earlier.position)) return true;
    if (this.#hasMovedCall || earlier.name !== name || (earlier.path && code?.hasOtherSource(earlier.path)))
      return false;
    const isEqualAhead = (each: EarlierCall) =>
      each.position >= earlier.position && each.name === name && each.args === args;
    return earlier.isHandler === this.#branches.isHandlingFailure && !this.#stored.items.some(isEqualAhead);
  }

  #pass(next: EarlierCall): void {
    this.#passed.set(next.position, next);
    this.#attempt.positions[this.#kind] += next.width ?? 1;
  }

  #isEqual(call: Call, args: string, earlier: EarlierCall): boolean {
    return earlier.name === call.name && (earlier.args ?? args) === args && !this.#isOtherCall(call, earlier);
  }

  #isOtherCall(call: Call, earlier: EarlierCall): boolean {
    const { code, args, name } = call;
    const { path } = earlier;
    if (!path || !code) return false;
    if (!code.hasOtherSource(path)) this.#equalPositions.add(earlier.position);
    const isDescribed = code.isDescribedBy(args, path);
    if (this.#isInTurn(earlier)) return code.compare(path, isDescribed) === "other";
    if ((args.length === 0 || call.kind === "wait") && this.#handlesOtherFailure(earlier)) return true;
    return (
      code.compareCode(path, isDescribed) === "other" ||
      (!this.#queueNames.has(name) && isFromOtherBranch(call, earlier))
    );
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
    return turn === this.#attempt.timing.turn && (this.#branches.isHandlingFailure || !isHandler);
  }

  /** Whether the earlier call followed the current result, directly or through calls that the retry has left out. */
  #continuesBranch(earlier: EarlierCall): boolean {
    return this.#firstUnclaimed(earlier).turn === this.#attempt.timing.turn;
  }

  #firstUnclaimed(earlier: EarlierCall): EarlierCall {
    const position = Number(earlier.turn?.replace(this.#kind, "") || Number.NaN);
    const preceding =
      position >= this.#attempt.positions[this.#kind] ? this.#earlier.get(position) : this.#passed.get(position);
    return preceding && preceding.position < earlier.position ? this.#firstUnclaimed(preceding) : earlier;
  }

  /** Whether the current call handles a new failure, and the branch of the earlier handler has continued without it. */
  #handlesOtherFailure({ isHandler = false, turn = "", path }: EarlierCall): boolean {
    const { isHandlingFailure, turnsOfRetry } = this.#branches;
    return isHandler && isHandlingFailure && path?.branch !== "unknown" && turnsOfRetry.has(turn);
  }

  /** Without arguments, nothing shows which of several branches now makes a call that followed another result. */
  #checkDistinct(call: Call, earlier: EarlierCall): void {
    if (this.#isInTurn(earlier)) return;
    const hasMoved = !this.#continuesBranch(earlier);
    this.#hasMovedCall ||= hasMoved;
    if (call.args.length > 0) return;
    const mayBeOther = tracesShowBranches() ? isFromOtherBranch(call, earlier) : earlier.path?.branch === "failed";
    const isNameShared = this.#queueNames.has(call.name) || this.#names.has(call.name);
    if (mayBeOther || (hasMoved && isNameShared)) this.#problems.failOrWarn("replay-after-failure", call);
    if (hasMoved && this.#firstUnclaimed(earlier) !== earlier) this.#problems.fail("replay-order-changed", call);
  }
}

/** Whether a call without arguments comes from another member of `Promise.all` than a failed branch's task. Either trace may end early. */
function isFromOtherBranch({ code, args }: Call, { path }: EarlierCall): boolean {
  if (!code || args.length > 0 || path?.branch !== "failed") return false;
  const [own, stored] = [`${branchOf(readFrames(code.trace))}/`, `${path.members}/`];
  return !own.startsWith(stored) && !stored.startsWith(own);
}
