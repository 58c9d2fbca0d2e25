/**
 * Finds a memoized task whose use leaves no trace, because it is cached as a value or behind an async function:
 *
 * 1. Task A runs `token ??= await ctx.task("token", …)`, and finishes.
 * 2. Task B reads `token`, and pauses.
 * 3. The replay skips A's function, so B makes a call that it did not make before.
 *
 * Without plain I/O, a function repeats its calls in the same order up to its first unanswered question. A node with nested
 * tasks therefore stores which calls it and its tasks have made. An extra call that equals one earlier call of a finished task is
 * that call. If it could be any of several, the attempt fails before the call starts.
 */
import { hash } from "../../util/string-hash.ts";
import { hashArguments } from "../durable-calls/call-signature.ts";
import type { TaskAttempt } from "../tasks/task-attempt.ts";
import type { Call, ReplayProblems } from "./replay-problems.ts";
import { StoredList } from "./stored-list.ts";

interface Entry {
  /** The ID of the node or task that made the call, and how often it had failed. */
  readonly caller: string;
  /** The call's place among those of its caller. Absent if a replay may rightly make it at another place. */
  readonly index?: number;
  readonly followsPlainIo?: true;
  /** A hash of the kind, the name and the source of a task's function. */
  readonly code: string;
  /** A hash of a task's arguments. */
  readonly args?: string;
  /** Set once a task has started. */
  taskId?: string;
}

/** The calls of a node and its tasks since the first nested task, oldest first. */
class NodeHistory {
  readonly entries: Entry[];
  readonly #stored: StoredList<Entry>;
  readonly #byPlace: Map<string, Entry> = new Map();
  readonly #taskIds: Set<string | undefined> = new Set();
  readonly #firstByName: Map<string, Entry> = new Map();
  /** The attempts whose entries are not stored yet. */
  readonly #callers: Set<TaskAttempt> = new Set();
  #lastWrite: Promise<void> | undefined;
  #storedCount: number;

  constructor(root: TaskAttempt) {
    this.#stored = StoredList.open(root, "history");
    this.entries = [...this.#stored.items];
    this.#storedCount = this.entries.length;
    for (const entry of this.entries) {
      this.#byPlace.set(`${entry.caller}#${entry.index}`, entry);
      this.#taskIds.add(entry.taskId);
    }
  }

  add(entry: Entry, caller: TaskAttempt): void {
    this.entries.push(entry);
    this.#callers.add(caller);
  }

  /** Returns the call that an earlier execution made at this place. */
  at(caller: string, index: number): Entry | undefined {
    return this.#byPlace.get(`${caller}#${index}`);
  }

  /** Returns whether another caller has used this name first, for another function or, if `comparesArguments`, other arguments. */
  noteName(name: string, entry: Entry, comparesArguments: boolean): boolean {
    const first = this.#firstByName.get(name) ?? entry;
    this.#firstByName.set(name, first);
    return first.caller !== entry.caller && (comparesArguments ? !isEqual(first, entry) : first.code !== entry.code);
  }

  store(): Promise<void> | undefined {
    const isNew = ({ index, taskId }: Entry) => index !== undefined || (taskId && !this.#taskIds.has(taskId));
    const added = this.entries.slice(this.#storedCount).filter(isNew);
    this.#storedCount = this.entries.length;
    if (added.length === 0) return undefined;
    // A call is repeatable only once the order of results and the caught failures that led to it are stored.
    const causes = [...this.#callers].map(({ failures }) => failures.persisting);
    this.#callers.clear();
    this.#lastWrite = Promise.all([this.#lastWrite, ...causes]).then(() => this.#stored.append(added));
    return this.#lastWrite;
  }
}

const histories: WeakMap<TaskAttempt, NodeHistory> = new WeakMap();

export class CallHistory {
  readonly #attempt: TaskAttempt;
  readonly #problems: ReplayProblems;
  readonly #node: NodeHistory;
  readonly #unstarted: WeakMap<Call, Entry> = new WeakMap();
  /** The place of the next call. Undefined once the order of calls is no longer repeatable. */
  #index: number | undefined;

  constructor(attempt: TaskAttempt, problems: ReplayProblems) {
    const { root } = attempt;
    this.#attempt = attempt;
    this.#problems = problems;
    this.#node = histories.get(root) ?? new NodeHistory(root);
    histories.set(root, this.#node);
    // A part of a task shares the task's ID.
    this.#index = attempt.options.whole ? undefined : 0;
  }

  /**
   * Notes a call without an `id`. Returns the ID of the other task's call that it repeats, if there is one.
   *
   * @param isOrdered False if the call follows an unanswered question, or if plain I/O let it overtake a result.
   */
  onCall(call: Call, isOrdered: boolean): string | undefined {
    const attempt = this.#attempt;
    if (!isOrdered) this.#index = undefined;
    const isNestedTask = call.kind === "task" && attempt.options.within !== undefined;
    if (isNestedTask || this.#node.entries.length > 0) {
      const entry = this.#describe(call);
      const expected = this.#index === undefined ? undefined : this.#node.at(entry.caller, this.#index);
      const sharedId = expected && this.#compare(call, entry, expected);
      if (sharedId) return sharedId;
      if (!expected) this.#node.add(entry, attempt);
      this.#unstarted.set(call, entry);
    }
    this.skip();
    return undefined;
  }

  onTaskStarted(call: Call, taskId: string): void {
    const entry = this.#unstarted.get(call);
    if (!entry) return;
    entry.taskId = taskId;
    // After a crash, the name of the stored result shows an extra call, unless both calls have that name.
    if (!this.#node.noteName(call.name, entry, this.#problems.isStrict)) return;
    void this.#attempt.failures.persist();
    const storing = this.store();
    if (storing) this.#attempt.failures.waitBeforeNextCall(storing);
  }

  /** Moves past a call that another task has made in this attempt's place. */
  skip(): void {
    if (this.#index !== undefined) this.#index++;
  }

  /** Stores the calls of the whole node so far. Returns undefined if there are no new ones. */
  store(): Promise<void> | undefined {
    return this.#node.store();
  }

  #describe({ kind, name, run, args }: Call): Entry {
    const { taskId, timing, failureCount } = this.#attempt;
    return {
      // A retry may rightly take another path.
      caller: `${taskId}#${failureCount}`,
      code: hash(`${kind}/${name}/${run}`),
      ...(kind === "task" && { args: hashArguments(args) }),
      ...(this.#index !== undefined && { index: this.#index }),
      ...(timing.hasPlainIo && { followsPlainIo: true }),
    };
  }

  #compare(call: Call, actual: Entry, expected: Entry): string | undefined {
    if (isEqual(actual, expected)) return undefined;
    // Changed arguments are allowed. If the call is an extra one instead, the next call of another function shows that.
    if (actual.code === expected.code && !this.#problems.isStrict) return undefined;
    const { entries } = this.#node;
    const split = entries.indexOf(expected);
    const isOthers = ({ caller, taskId }: Entry) => taskId !== undefined && caller !== actual.caller;
    const earlier = entries.slice(0, split).filter(({ code }) => code === actual.code);
    const equal = earlier.filter((entry) => isEqual(entry, actual));
    if (!this.#attempt.timing.hasPlainIo && equal.length > 0 && earlier.some(isOthers)) return this.#share(call, equal);
    // The reverse case: another task has come first, so this one leaves out a call, and its next would get that call's result.
    const next = this.#node.at(actual.caller, expected.index! + 1);
    const isLeftOut = !expected.followsPlainIo && next !== undefined && isEqual(next, actual);
    if (isLeftOut && entries.slice(split).some((entry) => isOthers(entry) && isEqual(entry, expected)))
      this.#problems.fail("replay-memoized-task", call);
    if (actual.code !== expected.code) this.#index = undefined;
    return undefined;
  }

  #share(call: Call, equal: readonly Entry[]): string {
    const { calls } = this.#attempt.options;
    const { taskId = "" } = equal[0]!;
    const isFinished = calls.stored(taskId) && calls.stored(taskId.slice(0, taskId.lastIndexOf("/")));
    if (!isFinished || equal.some((entry) => entry.taskId !== taskId))
      this.#problems.fail("replay-memoized-task", call);
    this.#problems.failOrWarn("replay-memoized-task", call);
    return taskId;
  }
}

function isEqual(a: Entry, b: Entry): boolean {
  return a.code === b.code && a.args === b.args;
}
