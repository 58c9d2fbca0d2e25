import { logKeyOf } from "../../../storage/checkpoint/format/stored-log-lines.ts";
import { outsideBody } from "../../graph/nodes/body-context.ts";
import type { TaskAttempt } from "../../scope/task-attempt.ts";
import { manualSection } from "../identity/problems.ts";
import { findReplay } from "../replay.ts";

const messages = {
  network:
    "The workflow has used the network outside a task, which every replay repeats. Unless that was a logger, move the request into ctx.task(). See docs/reference/body.md#requests",
  "network-after-pause": `The workflow has sent a request after its pause was thrown, probably from a catch or finally block. The run has not failed. Begin the catch block with: if (isGraphInterrupt(error)) throw error. See ${manualSection("replay-pause-caught")}`,
};

/** The replay key of the latest such line in each run attempt's log. It also keeps later attempts from adding the line again. */
const notedLogs: WeakMap<object, string> = new WeakMap();

/**
 * Says once in the run's log that its body has used the network, because whether that halts the run depends on the request's latency.
 * The process's logger does not get the line: it may be the very client that is sending, and would get one for every run.
 */
export function logNetworkUse(attempt: TaskAttempt): void {
  const { scope, task } = attempt.options;
  const { runLog, ports } = scope;
  const replayKey = findReplay(attempt)?.hasThrownPause ? "network-after-pause" : "network";
  if (!runLog || notedLogs.get(runLog) === replayKey) return;
  notedLogs.set(runLog, replayKey);
  const message = messages[replayKey];
  const origin = { task: task.node.name, logKey: logKeyOf(task.id), attempt: attempt.policyAttempt, replayKey };
  outsideBody(() => runLog.record({ atMs: ports.clock.wallMs(), level: "warn", message, ...origin }));
}
