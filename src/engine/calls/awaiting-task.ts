/** Finds the task that is about to wait for another run, and the runs that wait with it. */

import type { Saver } from "../../storage/checkpoint/saver.ts";
import { ChildLog } from "../../storage/waits/children/child-log.ts";
import { currentContextOrNone } from "../graph/nodes/node-context.ts";
import type { TaskContext } from "./task-context.ts";

/**
 * Returns the calling task if it could cause a deadlock. A task that is over cannot, because its run no longer waits for it. Neither can a
 * task whose run is in another store, which has separate permits.
 */
export async function findCaller(saver: Saver, id: string): Promise<TaskContext | undefined> {
  const caller = currentContextOrNone() as TaskContext | undefined;
  if (!caller?.host || caller.isOver) return undefined;
  const [store, own] = await Promise.all([saver.identity(id), caller.host.saver.identity(caller.threadId)]);
  return store.id === own.id ? caller : undefined;
}

/** Returns the IDs of the caller's run and of the ancestors that wait for it. The parent of a detached child does not wait. */
export async function listWaitingRuns({ runId, host, ports }: TaskContext): Promise<string[]> {
  const ids = [runId];
  for (;;) {
    const parent = (await host!.saver.getRun(ids.at(-1)!, { omitInput: true }))?.spec.parent;
    const log = parent && (await ChildLog.read(host!.saver, parent, ports));
    if (!log?.state.children.some((child) => !child.start.detached && log.idOf(child) === ids.at(-1))) return ids;
    ids.push(parent!.runId);
  }
}
