/**
 * Keeps tasks at their positions in a retry that leaves out what a branch did after its failure:
 *
 * 1. Branch A's task fails, and A calls a cleanup task. Branch B then calls its next task, and A rethrows the error.
 * 2. In the retry, A's task is still running or has succeeded, so B's call arrives at the position of the cleanup.
 *
 * A call moves past stored tasks that followed another result, unless it has their name, arguments and code. That exception covers a
 * limiter's next call and the calls after `Promise.allSettled`, which follow whichever result comes. A task that was passed keeps its
 * position for a later, equal call.
 */
import { type CodePath, hashArguments } from "../../durable-calls/call-signature.ts";
import { branchOf, readFrames, tracesShowBranches } from "../../durable-calls/stack-trace.ts";
import type { TaskAttempt } from "../../tasks/task-attempt.ts";
import type { Call, ReplayProblems } from "../replay-problems.ts";
import { StoredList } from "../stored-list.ts";

export interface FailedBranches {
  /** See `ResultOrder.hasRetriedBranch`. */
  readonly hasRetriedBranch: boolean;
  /** Whether the function is reacting to the failure of one of several branches. */
  readonly isHandlingFailure: boolean;
}

interface EarlierTask {
  readonly position: number;
  readonly name: string;
  /** A hash of the arguments, if it is known. */
  readonly args: string | undefined;
  readonly turn: string | undefined;
  readonly path: CodePath | undefined;
}

export class DisplacedTasks {
  readonly #attempt: TaskAttempt;
  readonly #problems: ReplayProblems;
  readonly #branches: FailedBranches;
  /** The names of the tasks before the first failure. Only these may be the items of a queue, which any branch can take. */
  readonly #queueNames: ReadonlySet<string>;
  /** The tasks that a failure led straight to. They are stored before they start, since a crash may leave them without a result. */
  readonly #storedHandlers: StoredList<EarlierTask>;
  readonly #handlers: ReadonlyMap<number, EarlierTask>;
  readonly #passed: Map<number, EarlierTask> = new Map();
  /** The positions of the tasks that differed from a call only in their callers. */
  readonly #equalPositions: Set<number> = new Set();

  constructor(
    attempt: TaskAttempt,
    problems: ReplayProblems,
    branches: FailedBranches,
    queueNames: ReadonlySet<string>,
  ) {
    this.#queueNames = queueNames;
    this.#attempt = attempt;
    this.#problems = problems;
    this.#branches = branches;
    this.#storedHandlers = StoredList.open(attempt, "handlers");
    this.#handlers = new Map(this.#storedHandlers.items.map((task) => [task.position, task]));
  }

  /** The names of the stored tasks that no call has repeated, although one had their function and arguments. */
  get passedEqualTasks(): readonly string[] {
    return [...this.#equalPositions].flatMap((position) => this.#passed.get(position)?.name ?? []);
  }

  /** Returns the earlier position that a task repeats. Otherwise moves the attempt's next position to the task's own. */
  align(call: Call): number | undefined {
    const { positions, timing, failures, isOver } = this.#attempt;
    const args = hashArguments(call.args);
    const passed = this.#branches.hasRetriedBranch ? this.#find(call, args) : undefined;
    if (passed === undefined && this.#branches.isHandlingFailure && !this.#next && !isOver) {
      const handler = { position: positions.task, name: call.name, args, turn: timing.turn, path: call.code?.path };
      failures.waitBeforeNextCall(
        Promise.resolve(failures.persist()).then(() => this.#storedHandlers.append([handler])),
      );
    }
    return passed;
  }

  #find(call: Call, args: string): number | undefined {
    const isEqual = (task: EarlierTask) =>
      task.name === call.name && (task.args ?? args) === args && !this.#isOtherCall(call, task);
    let next = this.#next;
    if (next && this.#isInTurn(next) && isEqual(next)) return undefined;
    for (const passed of this.#passed.values()) {
      if (!isEqual(passed)) continue;
      this.#checkDistinct(call, passed);
      this.#passed.delete(passed.position);
      return passed.position;
    }
    for (; next && !this.#isInTurn(next) && !isEqual(next); next = this.#next)
      this.#passed.set(this.#attempt.positions.task++, next);
    if (next) this.#checkDistinct(call, next);
    return undefined;
  }

  #isOtherCall(call: Call, task: EarlierTask): boolean {
    const { code, args, name } = call;
    const { path } = task;
    if (!path || !code) return false;
    if (!code.hasOtherSource(path)) this.#equalPositions.add(task.position);
    const isDescribed = code.isDescribedBy(args, path);
    if (this.#isInTurn(task)) return code.compare(path, isDescribed) === "other";
    return (
      code.compareCode(path, isDescribed) === "other" || (!this.#queueNames.has(name) && isFromOtherBranch(call, task))
    );
  }

  /** The task that an earlier execution called at the next position. */
  get #next(): EarlierTask | undefined {
    const { options, taskId, positions } = this.#attempt;
    const position = positions.task;
    const stored = options.calls.stored(`${taskId}/${position}`);
    return (
      this.#handlers.get(position) ??
      (stored && { position, name: stored.name, args: stored.after?.[1], turn: stored.turn, path: stored.after?.[2] })
    );
  }

  /** A call's failure and its later success start turns of the same name. */
  #isInTurn({ position, turn }: EarlierTask): boolean {
    return turn === this.#attempt.timing.turn && (this.#branches.isHandlingFailure || !this.#handlers.has(position));
  }

  /** Without arguments, nothing shows which branch now makes a call that followed a passed task. */
  #checkDistinct(call: Call, task: EarlierTask): void {
    const { turn = "" } = task;
    const mayBeOther = tracesShowBranches()
      ? isFromOtherBranch(call, task)
      : call.args.length === 0 && task.path?.branch === "failed";
    if (!this.#isInTurn(task) && mayBeOther) this.#problems.failOrWarn("replay-after-failure", call);
    const followsPassedTask = this.#passed.has(Number(/^task(\d+)$/.exec(turn)?.[1]));
    if (followsPassedTask && call.args.length === 0) this.#problems.fail("replay-order-changed", call);
  }
}

/** Whether a call without arguments comes from another member of `Promise.all` than a failed branch's task. Either trace may end early. */
function isFromOtherBranch({ code, args }: Call, { path }: EarlierTask): boolean {
  if (!code || args.length > 0 || path?.branch !== "failed") return false;
  const [own, stored] = [`${branchOf(readFrames(code.trace))}/`, `${path.members}/`];
  return !own.startsWith(stored) && !stored.startsWith(own);
}
