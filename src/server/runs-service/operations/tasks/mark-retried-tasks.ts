/** Adds to a list of tasks what retries from a task have done, and how the next one selects a task. */

import { cleanupNode } from "../../../../engine/graph/execution-plan.ts";
import { parentCheckpointId } from "../../../../engine/state/namespaces.ts";
import type { RunTaskView } from "../../../../run/api/run-tasks-api.ts";
import {
  createCallSelector,
  isWithinCalls,
  isWithinDiscarded,
  pathIn,
  readDiscarded,
} from "../../../../storage/checkpoint/format/discarded-calls.ts";
import type { ReportedTask } from "../../../../storage/checkpoint/format/stored-task-reports.ts";
import type { Saver, TaskWrites } from "../../../../storage/checkpoint/saver.ts";

/** Returns a function that says whether a retry has discarded one of a checkpoint's tasks, or else how a retry selects it. */
export function markRetriedTasks(
  ns: string,
  writes: readonly TaskWrites[],
  tasks: readonly ReportedTask[],
): (taskId: string) => Pick<RunTaskView, "discarded" | "from"> {
  const discarded = readDiscarded(writes);
  const selectable = tasks.filter(
    ({ taskId }) => ns === "" && !taskId.includes(`|${cleanupNode}`) && !isWithinCalls(discarded, taskId),
  );
  const select = createCallSelector(
    new Map(selectable.map(({ taskId, name, report }) => [taskId, { name, id: report.id }])),
  );
  return (taskId) => {
    const from = select(taskId);
    return from ? { from } : isWithinCalls(discarded, taskId) ? { discarded: true } : {};
  };
}

/** Returns a function that says whether a retry has discarded the call which a namespace belongs to. It reads each calling step once. */
export function createDiscardedSubgraphTest(saver: Saver, threadId: string): (ns: string) => Promise<boolean> {
  const byStep = new Map<string, ReadonlySet<string>>();
  return async (ns) => {
    const [outermost = ""] = ns.split("|");
    const stepId = parentCheckpointId(outermost);
    if (stepId === "" || pathIn(outermost) === "") return false;
    if (!byStep.has(stepId))
      byStep.set(stepId, readDiscarded((await saver.get(threadId, "", decodeURIComponent(stepId)))?.writes ?? []));
    return isWithinDiscarded(byStep.get(stepId)!, outermost);
  };
}
