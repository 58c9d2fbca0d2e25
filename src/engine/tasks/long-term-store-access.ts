import { isInfrastructureError } from "../../run/errors/transient-store-errors.ts";
import type { LongTermStore } from "../../storage/long-term-store/long-term-store.ts";
import { storeForRun } from "../../storage/long-term-store/store-for-run.ts";
import { InfrastructureError } from "../execution/infrastructure-error.ts";
import type { RunScope } from "../execution/run-scope-types.ts";
import type { TaskAttempt } from "./task-attempt.ts";

/** Creates `ctx.store`. A task that was stopped or has lost its lease starts no more writes. */
export function createTaskStore(scope: RunScope, task: TaskAttempt): LongTermStore {
  return storeForRun(scope, async (call, access) => {
    if (access === "write") {
      await scope.checkLease();
      task.signal.throwIfAborted();
    }
    try {
      return await call();
    } catch (thrown) {
      if (!isInfrastructureError(thrown)) throw thrown;
      // The store failed, not the node, so another attempt continues the run.
      const reason = new InfrastructureError(thrown);
      scope.cancellation.root.stop(reason);
      throw reason;
    } finally {
      // An in-memory store answers too quickly for this to be detected, so tests would accept what production refuses.
      task.caller.timing.onPlainIo();
    }
  });
}
