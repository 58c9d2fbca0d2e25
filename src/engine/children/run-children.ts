/** Connects the tasks of one run attempt to their children. It also passes on their other results, in a repeatable order. */

import type { AwaitedChildren } from "../../checkpoint/decode-stored-interrupts.ts";
import { type GraphInterrupt, isGraphInterrupt } from "../../graph/nodes/node-context.ts";
import { drainMicrotasks } from "../durable-calls/call-timing.ts";
import type { CallKind, ChildRunAccess, ChildRunMethod, UncountedChildUsage } from "../execution/run-scope-types.ts";
import { isControlFlowException } from "../tasks/control-flow-exceptions.ts";
import type { TaskAttempt } from "../tasks/task-attempt.ts";
import { ChildCalls } from "./child-calls.ts";
import type { ChildLogWriter } from "./child-log-writer.ts";
import { ChildWaiter, markBlockedUntil } from "./child-waiter.ts";
import { ObservedPromise } from "./observed-promise.ts";
import type { CallRef } from "./result-order.ts";
import { ResultSequencer } from "./result-sequencer.ts";

const callsByAttempt: WeakMap<TaskAttempt, ChildCalls> = new WeakMap();
const sequencerByAttempt: WeakMap<TaskAttempt, ResultSequencer> = new WeakMap();

export class RunChildren implements ChildRunAccess {
  readonly #openWriter: () => ChildLogWriter;
  #writer: ChildLogWriter | undefined;

  /** `openWriter` is called on first use, because most runs have no children. */
  constructor(openWriter: () => ChildLogWriter) {
    this.#openWriter = openWriter;
  }

  call(attempt: TaskAttempt, method: ChildRunMethod, args: readonly unknown[]): Promise<unknown> {
    return Reflect.apply(ChildCalls.prototype[method], this.#callsOf(attempt), args);
  }

  readUncountedUsage(): Promise<UncountedChildUsage | undefined> {
    this.#writer ??= this.#openWriter();
    return this.#writer.readUncountedUsage();
  }

  discardQuestions(parentRunId: string, awaited: readonly AwaitedChildren[]): Promise<boolean> {
    return this.#openWriter().discardQuestions(parentRunId, awaited);
  }

  deliver<T>(owner: TaskAttempt, kind: CallKind, work: Promise<T>): Promise<T> {
    const attempt = owner.caller;
    const call = sequencerOf(attempt).onCalled(kind, work);
    const result = work.then(
      (value) => waitForTurn(attempt, call, false)?.then(() => value) ?? value,
      (thrown: unknown) => {
        const rethrow = () => {
          throw thrown;
        };
        return this.#delayError(attempt, call, thrown)?.then(rethrow) ?? rethrow();
      },
    );
    result.then(owner.callTiming.onActivity, owner.callTiming.onActivity);
    // Observing takes further microtasks, which would reorder the calls that releases before 0.3 stored.
    const mayWait = kind === "subgraph" || (kind === "task" && !isLastCallStored(owner));
    return mayWait ? this.#suspendAwaitingCalls(owner, work, result) : result;
  }

  async drain(attempt: TaskAttempt): Promise<void> {
    await drainMicrotasks(() => 0);
    await sequencerOf(attempt).holdInterrupt();
  }

  /** A durable call that awaits a suspended call or subgraph from outside itself would otherwise never end. */
  #suspendAwaitingCalls<T>(attempt: TaskAttempt, work: Promise<T>, result: Promise<T>): Promise<T> {
    const observed = ObservedPromise.create<T>(() => {
      const { caller } = attempt;
      if (caller === attempt) return;
      markBlockedUntil(caller, work);
      work.catch((thrown: unknown) => isChildWait(thrown) && this.#callsOf(caller).waiter.defer(thrown.interrupts));
    });
    result.then(observed.resolve, observed.reject);
    return observed;
  }

  #delayError(attempt: TaskAttempt, call: CallRef, thrown: unknown): Promise<void> | undefined {
    if (!isControlFlowException(thrown)) return waitForTurn(attempt, call, true);
    if (isChildWait(thrown)) return this.#callsOf(attempt).waiter.defer(thrown.interrupts);
    if (!isGraphInterrupt(thrown)) return undefined;
    const waitForChildren = () =>
      call.kind === "wait" ? callsByAttempt.get(attempt)?.waiter.holdInterrupt() : undefined;
    return sequencerOf(attempt).holdInterrupt()?.then(waitForChildren) ?? waitForChildren();
  }

  #callsOf(attempt: TaskAttempt): ChildCalls {
    this.#writer ??= this.#openWriter();
    if (!callsByAttempt.has(attempt)) {
      const waiter = new ChildWaiter(
        attempt,
        this.#writer,
        sequencerOf(attempt),
        (other) => this.#callsOf(other).waiter,
      );
      callsByAttempt.set(attempt, new ChildCalls(attempt, this.#writer, waiter));
    }
    return callsByAttempt.get(attempt)!;
  }
}

function isLastCallStored({ options, taskId, callCount }: TaskAttempt): boolean {
  return options.calls.stored(`${taskId}/${callCount - 1}`) !== undefined;
}

function isChildWait(thrown: unknown): thrown is GraphInterrupt {
  return isGraphInterrupt(thrown) && thrown.interrupts.some(({ wait }) => wait?.kind === "child");
}

function waitForTurn(attempt: TaskAttempt, call: CallRef, hasFailed: boolean): Promise<void> | undefined {
  if (!attempt.options.scope.journal.persists) return undefined;
  return (callsByAttempt.get(attempt)?.waiter ?? sequencerOf(attempt)).holdResult(call, hasFailed);
}

function sequencerOf(attempt: TaskAttempt): ResultSequencer {
  if (!sequencerByAttempt.has(attempt)) sequencerByAttempt.set(attempt, new ResultSequencer(attempt));
  return sequencerByAttempt.get(attempt)!;
}
