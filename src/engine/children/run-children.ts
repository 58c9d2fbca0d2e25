/** Connects the tasks of one run attempt to their children. */

import type { AwaitedChildren } from "../../storage/checkpoint/decode-stored-interrupts.ts";
import type { ChildRunAccess, ChildRunMethod, UncountedChildUsage } from "../execution/run-scope-types.ts";
import type { Interrupt } from "../graph/nodes/node-context.ts";
import type { TaskAttempt } from "../tasks/task-attempt.ts";
import { ChildCalls } from "./child-calls.ts";
import type { ChildLogWriter } from "./child-log-writer.ts";
import { ChildWaiter } from "./child-waiter.ts";
import { type ParentSlot, ResidentParent } from "./resident-parent.ts";

const callsByAttempt: WeakMap<TaskAttempt, ChildCalls> = new WeakMap();

export class RunChildren implements ChildRunAccess {
  readonly #openWriter: () => ChildLogWriter;
  readonly #slot: ParentSlot | undefined;
  #writer: ChildLogWriter | undefined;
  #parent: ResidentParent | undefined;
  #isPausing = false;

  /** `openWriter` is called on first use, because most runs have no children. */
  constructor(openWriter: () => ChildLogWriter, slot?: ParentSlot) {
    this.#slot = slot;
    this.#openWriter = openWriter;
  }

  call(attempt: TaskAttempt, method: ChildRunMethod, args: readonly unknown[], trace?: Error): Promise<unknown> {
    const calls = this.#callsOf(attempt);
    calls.waiter.postponedTrace = trace;
    return Reflect.apply(ChildCalls.prototype[method], calls, args);
  }

  readUncountedUsage(): Promise<UncountedChildUsage | undefined> {
    this.#writer ??= this.#openWriter();
    return this.#writer.readUncountedUsage();
  }

  discardQuestions(parentRunId: string, awaited: readonly AwaitedChildren[]): Promise<boolean> {
    return this.#openWriter().discardQuestions(parentRunId, awaited);
  }

  defer(attempt: TaskAttempt, interrupts: readonly Interrupt[]): void {
    this.#callsOf(attempt).waiter.defer(interrupts);
  }

  onPausing(): void {
    this.#isPausing = true;
  }

  #callsOf(attempt: TaskAttempt): ChildCalls {
    this.#writer ??= this.#openWriter();
    this.#parent ??= new ResidentParent(attempt.options.scope, this.#writer, this.#slot, () => this.#isPausing);
    if (!callsByAttempt.has(attempt)) {
      const waiter = new ChildWaiter(attempt, this.#writer, this.#parent, (other) => this.#callsOf(other).waiter);
      callsByAttempt.set(attempt, new ChildCalls(attempt, this.#writer, waiter));
    }
    return callsByAttempt.get(attempt)!;
  }
}
