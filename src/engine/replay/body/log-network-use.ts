import { logKeyOf } from "../../../storage/checkpoint/format/stored-log-lines.ts";
import { outsideBody } from "../../graph/nodes/body-context.ts";
import type { TaskAttempt } from "../../scope/task-attempt.ts";

const message =
  "The workflow has used the network outside a task, which every replay repeats. Unless that was a logger, move the request into ctx.task(). See docs/reference/body.md#requests";

/** The logs of the run attempts that have the line. Its replay key keeps later attempts from adding it again. */
const notedLogs: WeakSet<object> = new WeakSet();

/**
 * Says once in the run's log that its body has used the network, because whether that halts the run depends on the request's latency.
 * The process's logger does not get the line: it may be the very client that is sending, and would get one for every run.
 */
export function logNetworkUse({ options: { scope, task }, policyAttempt }: TaskAttempt): void {
  const { runLog, ports } = scope;
  if (!runLog || notedLogs.has(runLog)) return;
  notedLogs.add(runLog);
  const origin = { task: task.node.name, logKey: logKeyOf(task.id), attempt: policyAttempt, replayKey: "network" };
  outsideBody(() => runLog.record({ atMs: ports.clock.wallMs(), level: "warn", message, ...origin }));
}
