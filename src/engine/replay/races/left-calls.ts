/**
 * Cancels the tasks that a workflow's return leaves behind in async functions, and so finds out whose they are. A member of a race and an
 * unawaited callback that starts beside it look alike until then:
 *
 * 1. The return rejects one call in each turn of the event loop.
 * 2. The error ends the async function. If that is a member of the race, the race handles the error.
 * 3. If nothing handles it, and no member has ended, the function was a callback with work to do. The run halts once its task has ended.
 */
import { AgentmaticError } from "../../../errors.ts";
import { watchUnhandled } from "../../../run/globals/allowed-rejections.ts";
import type { Call } from "../call.ts";
import type { Outcome } from "../identity/call-request.ts";
import { describeCall, refusal } from "../identity/problems.ts";

export class LeftCalls {
  /** The calls that have yet to be cancelled. The next one is last. */
  readonly #left: { readonly call: Call; readonly pendingCount: number }[];
  #abandoned: Call | undefined;

  /** `calls` must be in the order in which they were made. */
  constructor(calls: readonly Call[]) {
    this.#left = calls.map((call) => ({ call, pendingCount: countPendingMembers(call) })).reverse();
    for (const call of calls) call.isLeftBehind = true;
  }

  /** The refusal, if one of the cancelled calls was a callback's. */
  get failure(): Outcome | undefined {
    if (!this.#abandoned) return undefined;
    const text = `The workflow returned while an async function that nothing awaits was waiting for ${describeCall(this.#abandoned.request)}. Await that function, as in await Promise.all(items.map(…)), and then retry the run. If its work is optional, catch its error.`;
    return { thrown: refusal("replay-task-dropped", text) };
  }

  /** Call this at the start of a tick. Returns false if no call was left. */
  cancelNext(): boolean {
    const next = this.#left.pop();
    if (!next) return false;
    const { call, pendingCount } = next;
    // A task that awaits the call could catch the error and store its fallback.
    if (call.awaitingTasks) return true;
    const error = new AgentmaticError("Cancelled", "Cancelled because the workflow has already returned");
    // The watch never ends, because a function may pass this error on after plain I/O, and no caller of the run gets it.
    watchUnhandled(error, () => {
      // A member may have started several calls, and have ended before it has awaited them all.
      if (countPendingMembers(call) < pendingCount) return;
      call.isLeftBehind = false;
      this.#abandoned ??= call;
    });
    call.promise.reject(error);
    return true;
  }
}

function countPendingMembers({ races = [] }: Call): number {
  return races.reduce((count, { race }) => count + race.pending.size, 0);
}
