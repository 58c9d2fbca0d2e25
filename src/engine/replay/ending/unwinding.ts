/**
 * Finds the tasks that get the pause when a workflow's dropped calls throw it. Such a task awaits one of them through an async helper, and
 * its fallback or its own error must not become its outcome.
 *
 * The calls throw in a tick of their own, so whatever runs in that tick reacts to the pause. Every runtime shows that a task ends or makes a
 * call in it. Node's promise hooks also show that a task continues in it, and which promises have passed the pause on.
 */
import { findNodeModule } from "../../../util/optional-runtime-apis.ts";
import { runInContext } from "../../graph/nodes/node-context.ts";
import type { TaskAttempt } from "../../scope/task-attempt.ts";
import { inOwnTick, isCurrentTick, joinTick } from "../../scope/ticks.ts";

interface Unwinding {
  readonly tick: number;
  readonly thrown: unknown;
  readonly reachedTasks: WeakSet<TaskAttempt>;
}

interface V8Module {
  readonly promiseHooks: { createHook(hooks: Record<"init" | "settled", (promise: object) => void>): () => void };
}

const unwindings: WeakMap<TaskAttempt, Unwinding> = new WeakMap();

/** Calls `reject`, which throws the pause `thrown` into the workflow's function, in a new tick. */
export function unwind(attempt: TaskAttempt, thrown: unknown, reject: () => void): void {
  const start = () => {
    const unwinding: Unwinding = { tick: joinTick(), thrown, reachedTasks: new WeakSet() };
    unwindings.set(attempt, unwinding);
    watchPromises(attempt, unwinding);
    reject();
  };
  // The caller may be in the async context of a task that has nothing to do with the pause.
  runInContext(attempt.context, () => inOwnTick(start));
}

export function hasUnwound(attempt: TaskAttempt): boolean {
  return unwindings.has(attempt);
}

/** Returns the pause that has reached this task, if any. */
export function findUnwinding(task: TaskAttempt): { readonly thrown: unknown } | undefined {
  const unwinding = task.parent && unwindings.get(task.root);
  if (!unwinding) return undefined;
  return isCurrentTick(unwinding.tick) || unwinding.reachedTasks.has(task) ? { thrown: unwinding.thrown } : undefined;
}

function watchPromises(attempt: TaskAttempt, { tick, reachedTasks }: Unwinding): void {
  const init = () => isCurrentTick(tick) && reachedTasks.add(attempt.caller);
  const settled = (promise: object) => {
    if (!init()) return;
    // A task that is still busy may await the helper's promise later, which reads this property.
    const get = () => {
      reachedTasks.add(attempt.caller);
      return Reflect.get(Object.getPrototypeOf(promise), "constructor", promise);
    };
    Reflect.defineProperty(promise, "constructor", { get, configurable: true });
  };
  const stop = findNodeModule<V8Module>("node:v8")?.promiseHooks.createHook({ init, settled });
  if (stop) inOwnTick(stop);
}
