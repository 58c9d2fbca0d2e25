/** Lets the client of a server tell the calling task which run it waits for. That run may need the task's key or permit. */

import type { RunsApi } from "../../../run/api/runs-api.ts";
import type { RunSpec } from "../../../run/run-record.ts";
import { currentContextOrNone } from "./node-context.ts";

export interface RemoteWait {
  /** The ID as the client knows it. */
  readonly runId: string;
  /** Asks the server which tenant the client's credentials are confined to. The store has that tenant's IDs under a prefix. */
  readTenant(): Promise<string | undefined>;
  /** Whether the run with this ID in the task's own store is the awaited one. The server may have another store. */
  isSameRun(spec: RunSpec): boolean | Promise<boolean>;
  isOver(): boolean;
}

export interface RemoteWaitContext {
  /** Lends the run's permit during the wait. Throws `FailedPrecondition` if the awaited run needs its key. */
  beginRemoteWait(wait: RemoteWait): Promise<void>;
}

/** Returns undefined outside a task. */
export function beginRemoteWait(wait: RemoteWait): Promise<void> | undefined {
  return (currentContextOrNone() as Partial<RemoteWaitContext> | undefined)?.beginRemoteWait?.(wait);
}

/** Returns a client whose `wait` and `join` call `beginRemoteWait`. */
export function announceWaits<Runs extends RunsApi>(runs: Runs): Runs {
  const describe = (runId: string, isOver: () => boolean, signal: AbortSignal | undefined): RemoteWait => ({
    runId,
    readTenant: async () => (await runs.getPermissions?.({}, signal))?.tenant,
    isSameRun: async ({ createdAtMs }) => Math.abs((await runs.get(runId)).createdAtMs - createdAtMs) < 1,
    isOver,
  });
  const waits: Pick<RunsApi, "wait" | "join"> = {
    async wait(runId, ...rest) {
      let isOver = false;
      try {
        await beginRemoteWait(describe(runId, () => isOver, rest[1]));
        return await runs.wait(runId, ...rest);
      } finally {
        isOver = true;
      }
    },
    async *join(runId, ...rest) {
      let isOver = false;
      try {
        await beginRemoteWait(describe(runId, () => isOver, rest[1]));
        yield* runs.join(runId, ...rest);
      } finally {
        isOver = true;
      }
    },
  };
  return { ...runs, ...waits };
}
