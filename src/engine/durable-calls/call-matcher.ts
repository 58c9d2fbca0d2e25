/**
 * Keeps durable calls at their stored positions when untracked work, such as a `fetch`, makes concurrent branches reach them in
 * another order. Arguments may change between executions, as timestamps do, so they only delay a call and never identify it.
 */
import { stringifyTagged } from "../../checkpoint/codec/state-codec.ts";
import { AgentmaticError } from "../../errors.ts";
import { hash } from "../../util/string-hash.ts";
import type { RunScope } from "../execution/run-scope-types.ts";

export interface FinishedCalls {
  /** Returns the finished call with this ID, if an earlier attempt or run stored one. */
  stored(id: string): { readonly name: string; readonly result: unknown; readonly key?: string } | undefined;
  /** Returns the position of the finished call with this key. */
  indexOf(key: string): number | undefined;
}

interface CallingAttempt {
  readonly options: { readonly scope: RunScope; readonly calls: FinishedCalls };
  readonly taskId: string;
  readonly callCount: number;
  readonly graceMs: number;
  readonly isUnordered: boolean;
  readonly timeout: object | undefined;
  trackChild<T>(work: Promise<T>): Promise<T>;
}

interface Call {
  readonly name: string;
  /** A hash of the task, name and arguments, numbered among equal calls. Absent without serializable arguments. */
  readonly key: string | undefined;
  readonly storedIndex: number | undefined;
}

/** How long calls wait for an earlier one before they take their positions in the order of arrival. */
const maxHoldMs = 3_000;

export class CallMatcher {
  readonly #attempt: CallingAttempt;
  readonly #occurrences: Map<string, number> = new Map();
  readonly #held: Map<Call, () => void> = new Map();
  readonly #unorderedNames: Set<string> = new Set();
  #isReleasing = false;
  #hasTimedOut = false;
  #cancelTimer: (() => void) | undefined;

  constructor(attempt: CallingAttempt) {
    this.#attempt = attempt;
  }

  /** Calls `start`, which takes the attempt's next position, when it is this call's turn. */
  admit<T>(name: string, args: readonly unknown[], start: (key: string | undefined) => Promise<T>): Promise<T> {
    const key = this.#nextKey(name, args);
    if (!key && this.#attempt.isUnordered) {
      if (this.#unorderedNames.has(name)) throw ambiguousError(name);
      // Calls that are made together come from one branch.
      queueMicrotask(() => this.#unorderedNames.add(name));
    }
    const call = { name, key, storedIndex: key ? this.#attempt.options.calls.indexOf(key) : undefined };
    const run = () => (this.#isTooLate(call) ? Promise.reject(swappedError(name)) : start(key));
    if (this.#held.size === 0 && !this.#isEarly(call)) return run();
    const turn = new Promise<void>((release) => this.#held.set(call, release));
    this.#releaseNext();
    const result = this.#attempt.trackChild(turn).then(() => {
      const work = run();
      this.#held.delete(call);
      this.#isReleasing = false;
      this.#releaseNext();
      return work;
    });
    result.catch(() => undefined);
    return result;
  }

  #nextKey(name: string, args: readonly unknown[]): string | undefined {
    const hashed = args.length > 0 && this.#attempt.options.scope.journal.persists && hashArguments(args);
    if (!hashed) return undefined;
    const content = hash(`${this.#attempt.taskId}/${name}/${hashed}`);
    const occurrence = this.#occurrences.get(content) ?? 0;
    this.#occurrences.set(content, occurrence + 1);
    return `${content}.${occurrence}`;
  }

  /** The stored call at the attempt's next position. */
  get #expected(): ReturnType<FinishedCalls["stored"]> {
    const { options, taskId, callCount } = this.#attempt;
    return options.calls.stored(`${taskId}/${callCount}`);
  }

  #isEarly({ key, storedIndex }: Call): boolean {
    const { callCount, graceMs, options, timeout } = this.#attempt;
    if (this.#hasTimedOut) return false;
    if (storedIndex !== undefined) return storedIndex > callCount && this.#expected?.key !== key;
    // Unknown arguments have usually just changed. If branches were cut short, the call may be a new one instead.
    const wasCutShort = graceMs > 0 || (options.scope.attempt > 1 && !timeout);
    return wasCutShort && this.#expected?.key !== undefined;
  }

  #isTooLate({ key, storedIndex }: Call): boolean {
    if (storedIndex === undefined || storedIndex >= this.#attempt.callCount) return false;
    // Changing arguments may be equal by chance. A real swap also had an early call, or pushes one past the stored positions.
    const expected = this.#expected;
    return !expected || (this.#hasTimedOut && expected.key !== key);
  }

  #releaseNext(): void {
    if (this.#isReleasing) return;
    this.#cancelTimer?.();
    if (this.#held.size === 0) return;
    const next = this.#findNext();
    if (next) {
      this.#isReleasing = true;
      this.#held.get(next)!();
      return;
    }
    const { options, graceMs } = this.#attempt;
    this.#cancelTimer = options.scope.ports.timers.after(Math.max(maxHoldMs, graceMs), () => {
      this.#hasTimedOut = true;
      this.#releaseNext();
    });
  }

  #findNext(): Call | undefined {
    const held = [...this.#held.keys()];
    const expected = this.#expected;
    if (this.#hasTimedOut || !expected) return held.find((call) => !this.#isEarly(call));
    const named = held.filter(({ name }) => name === expected.name);
    const next = named.find(({ key }) => key === expected.key) ?? named[0];
    return next && !this.#isEarly(next) ? next : undefined;
  }
}

/** Hashes call arguments. All unserializable arguments hash to the empty string. */
export function hashArguments(args: readonly unknown[]): string {
  try {
    return hash(stringifyTagged(args, "args"));
  } catch {
    return "";
  }
}

function ambiguousError(name: string): AgentmaticError {
  const text = `Calls of task "${name}" follow child runs and a plain fetch or timer, so a replay could mix up their results. Pass an argument that tells them apart, as in ctx.task("${name}", fn, item), or put the fetch or timer in a task.`;
  return new AgentmaticError("FailedPrecondition", text);
}

function swappedError(name: string): AgentmaticError {
  const text = `Nondeterministic replay: the stored result of task "${name}" was given to an earlier call with other arguments. Call tasks in the same order every time: in concurrent branches, put each fetch or timer in a task.`;
  return new AgentmaticError("FailedPrecondition", text);
}
