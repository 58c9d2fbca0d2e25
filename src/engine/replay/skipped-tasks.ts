/**
 * Notices a function that takes another path because a replay has skipped a finished task's writes to outer variables:
 *
 * 1. Task A runs `prices[1] ??= await ctx.task("price", load, 1)`, and finishes.
 * 2. The node finds price 1 in that cache, loads price 2, and pauses.
 * 3. The replay skips A's function, so the node now loads price 1, at the position that holds price 2.
 *
 * Such a call has the name of a skipped one, and contradicts the stored calls. It is refused and never matched, because nothing
 * shows which call filled the cache. If the stored calls do not contradict it, a program without a cache would look the same, so
 * the call runs with a warning.
 */
import { hash } from "../../util/string-hash.ts";
import { type CallSignature, hashArguments } from "../durable-calls/call-signature.ts";
import type { Slot } from "../tasks/call-types.ts";
import type { TaskAttempt } from "../tasks/task-attempt.ts";
import type { Call, ReplayProblems } from "./replay-problems.ts";
import { StoredList } from "./stored-list.ts";

/** A call at which an execution paused. Every replay reaches it after the same number of tasks. */
export interface PausePoint {
  readonly call: string;
  readonly tasksBefore: number;
  /** Names the failures that preceded the call. After other failures, a function may rightly take another path. */
  readonly failures: string;
}

interface Skipped {
  readonly names: Set<string>;
  /** Maps the fingerprint of each call to the name of the task that made it. */
  readonly callers: Map<string | undefined, string>;
}

/** The calls inside each node's skipped tasks. A node without nested tasks has no entry, and pays nothing. */
const skippedByNode: WeakMap<TaskAttempt, Skipped> = new WeakMap();

export class SkippedTasks {
  readonly #attempt: TaskAttempt;
  readonly #problems: ReplayProblems;
  readonly #reached: Set<string> = new Set();
  /** The names of the replayed calls that equal a skipped one, and so may have got the next call's result. */
  readonly #doubtfulNames: Set<string> = new Set();

  constructor(attempt: TaskAttempt, problems: ReplayProblems) {
    this.#attempt = attempt;
    this.#problems = problems;
  }

  /** Notes a call that has its slot. Returns its place, if that is the same in every execution. */
  onCall({ kind, name }: Call, slot: Slot, isPastQuestion: boolean): PausePoint | undefined {
    const { positions, timing, failures, failureCount } = this.#attempt;
    const call = `${kind}/${name}/${slot}`;
    this.#reached.add(call);
    if (isPastQuestion || timing.hasPlainIo) return undefined;
    const tasksBefore = kind === "task" && typeof slot === "number" ? slot : positions.task;
    return { call, tasksBefore, failures: `${failureCount}/${failures.lastId}` };
  }

  onPause(point: PausePoint | undefined): void {
    if (!point || !skippedByNode.has(this.#attempt.root)) return;
    const stored = this.#pausePoints;
    if (stored.items.some(({ call, failures }) => call === point.call && failures === point.failures)) return;
    // The point holds only for the order of results that led to it.
    const order = Promise.resolve(this.#attempt.failures.persistOrder());
    void this.#attempt.trackChild(order.then(() => stored.append([point])));
  }

  /**
   * Call this before a task starts or is replayed. Returns what to store with its result.
   *
   * @param point Undefined unless the task has a repeatable position.
   */
  checkTask(call: Call, taskId: string, point: PausePoint | undefined): CallSignature | undefined {
    const { options, root } = this.#attempt;
    const skipped = options.within ? skippedIn(root) : skippedByNode.get(root);
    const stored = options.calls.stored(taskId);
    const fingerprint = skipped && hash(`${call.name}/${call.id ?? hashArguments(call.args)}/${call.run}`);
    if (skipped?.names.has(call.name)) {
      const caller = skipped.callers.get(fingerprint);
      const isOtherResult = stored?.fingerprint !== undefined && stored.fingerprint !== fingerprint;
      if (point && caller && isOtherResult) this.#problems.fail("replay-task-skipped", call);
      const caught = options.calls.failureTracker.findCaught(taskId);
      const displacesFailure = caught !== undefined && !caught.after && caught.name !== call.name;
      if (point && (displacesFailure || this.#isExtra(point))) this.#reportExtra(call, caller !== undefined);
      // The tasks of a loop usually make equal calls.
      else if (!stored && caller && caller !== options.task.node.name)
        this.#problems.warnOncePerNode("replay-task-repeated", call);
      if (stored && caller) this.#doubtfulNames.add(call.name);
    }
    if (stored) this.#skipCallsOf(taskId, call.name);
    return fingerprint ? { fingerprint } : undefined;
  }

  get #pausePoints(): StoredList<PausePoint> {
    return StoredList.open(this.#attempt, "pauses");
  }

  #isExtra({ tasksBefore, failures }: PausePoint): boolean {
    return this.#pausePoints.items.some(
      (pause) => pause.failures === failures && pause.tasksBefore === tasksBefore && !this.#reached.has(pause.call),
    );
  }

  #reportExtra(call: Call, equalsSkippedCall: boolean): void {
    if (this.#doubtfulNames.has(call.name)) this.#problems.fail("replay-task-skipped", call);
    // No call has got another's result, so the task would only run again.
    if (equalsSkippedCall) this.#problems.failOrWarn("replay-task-skipped", call);
  }

  #skipCallsOf(taskId: string, name: string): void {
    const { options, root } = this.#attempt;
    for (const id of options.calls.storedInside(taskId)) {
      const nested = options.calls.stored(id);
      if (!nested?.fingerprint) continue;
      const { names, callers } = skippedIn(root);
      names.add(nested.name);
      callers.set(nested.fingerprint, name);
      this.#skipCallsOf(id, nested.name);
    }
  }
}

function skippedIn(node: TaskAttempt): Skipped {
  if (!skippedByNode.has(node)) skippedByNode.set(node, { names: new Set(), callers: new Map() });
  return skippedByNode.get(node)!;
}
