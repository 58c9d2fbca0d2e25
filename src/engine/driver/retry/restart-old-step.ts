/**
 * Restarts the root graph's step of a run that has halted in an old step. The restart copies the checkpoint under a new ID, from which
 * the step's keys, namespaces and children derive. Only the nodes that have finished keep their results.
 */
import type { Ports } from "../../../ports.ts";
import type { DiscardedCall, RetryFrom } from "../../../run/api/retry-api.ts";
import { refuseRetry } from "../../../run/errors/retry-refusals.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import { decodeValue } from "../../../storage/checkpoint/codec/state-codec.ts";
import { isDone } from "../../../storage/checkpoint/commit-types.ts";
import { decodeBody } from "../../../storage/checkpoint/format/checkpoint-body.ts";
import { readResumeValues } from "../../../storage/checkpoint/format/decode-stored-interrupts.ts";
import type { Saver, StoredCheckpoint, TaskWrites } from "../../../storage/checkpoint/saver.ts";
import { ChildLog } from "../../../storage/waits/children/child-log.ts";
import type { Child } from "../../../storage/waits/children/child-log-state.ts";
import { START } from "../../graph/execution-plan.ts";
import { callStore } from "../../journal/infrastructure-error.ts";
import { startsWithNamedSlot } from "../../records/calls/slot.ts";
import type { StoredCall } from "../../records/calls/stored-call.ts";
import { readUnfinishedNodes } from "../../records/checkpoints/read-unfinished-nodes.ts";
import { moveTaskId } from "../../records/requests/resume-writes.ts";
import { isOldTaskSlot } from "../../replay/old-steps/old-slots.ts";
import type { RunScope } from "../../scope/run-scope.ts";
import { formatCheckpointId } from "../../state/in-memory-snapshot.ts";
import { scheduledTaskIds } from "../../state/version-migration.ts";
import type { GraphLoop } from "../../step/graph-loop.ts";
import { hasHandle } from "../update/restart-copied-step.ts";

/** A retry from `START` selects the whole step. */
export function isStepRestart(from: RetryFrom): boolean {
  return from.name === START;
}

/** Throws `FailedPrecondition` unless the run itself has halted in an old step. */
export function checkRestartable({ state }: RunRecord): void {
  const { oldStep, childRunId } = state.outcome?.error?.details ?? {};
  if (!oldStep)
    throw refuseRetry("not-halted", "only a run that has halted in a step of an old release can restart it");
  if (childRunId !== undefined)
    throw refuseRetry(
      "not-halted",
      `its child ${childRunId} has halted. Restart that run's step, and then retry this run`,
    );
}

/** Lists what runs again with a new key, and the children that are cancelled. */
export async function listRestartedCalls(
  { saver, ports }: { readonly saver: Saver; readonly ports: Ports },
  runId: string,
  step: StoredCheckpoint,
): Promise<DiscardedCall[]> {
  const calls: Omit<DiscardedCall, "newKey">[] = [];
  for (const { name, writes, finishedSubgraphs } of await readUnfinishedNodes(saver, step)) {
    calls.push({ name, status: "stopped" }, ...writes.flatMap(listFinishedCalls));
    for (const graph of finishedSubgraphs) calls.push({ name: graph, status: "finished" });
  }
  for (const [id, child] of await readDiscardedChildren(saver, ports, runId, step))
    calls.push({ name: child.start.graph, id, status: isCancelledByRestart(child) ? "cancelled" : "finished" });
  return calls.map((call) => ({ ...call, newKey: true }));
}

/** The children are cancelled first, because an attempt that follows the commit does not come here again. */
export async function restartStep(
  scope: RunScope,
  loop: GraphLoop,
  step: StoredCheckpoint,
  retryId: string,
  asNode: string | undefined,
): Promise<void> {
  const { saver, ports, runId } = scope;
  const read = () => readDiscardedChildren(saver!, ports, runId, step);
  const children = await callStore(ports, read);
  const cancelled = [...children.values()].filter(isCancelledByRestart);
  if (cancelled.length > 0) await scope.childRuns?.cancel?.(cancelled);
  const from = loop.snapshot;
  const checkpointId = formatCheckpointId(retryId, from.step);
  loop.branchAs(retryId);
  const finishedPaths = new Set(loop.completedTasks().map(({ task }) => task.path));
  const writes = listNodeResults(step)
    .filter((write) => finishedPaths.has(write.path))
    .map((write) => ({ ...write, checkpointId, taskId: moveTaskId(write.taskId, from.checkpointId, checkpointId) }));
  await loop.commitSnapshot({ snapshot: { ...from, checkpointId }, changed: [], asNode }, "fork", writes);
}

function listFinishedCalls(write: TaskWrites): Omit<DiscardedCall, "newKey">[] {
  if (write.kind === "resume")
    return readResumeValues(write).flatMap(({ wait, signalId }): Omit<DiscardedCall, "newKey">[] => {
      if (signalId !== undefined) return [{ name: "waitForSignal", id: wait?.signal, status: "finished" }];
      return !wait || wait.kind === "deadline" ? [{ name: "interrupt", status: "answered" }] : [];
    });
  const slot = write.taskId.slice(write.taskId.lastIndexOf("/") + 1);
  // The signature of a subgraph has a position too.
  const isCall = (isOldTaskSlot(slot) || startsWithNamedSlot(slot)) && !write.path.endsWith("/subgraphs");
  return isDone(write) && isCall ? [{ name: (decodeValue(write.data) as StoredCall).name, status: "finished" }] : [];
}

/** Returns the step's children by run ID, except those whose handle a finished node has returned. */
async function readDiscardedChildren(
  saver: Saver,
  ports: Ports,
  runId: string,
  step: StoredCheckpoint,
): Promise<Map<string, Child>> {
  const { checkpoint } = step;
  const log = await ChildLog.read(saver, { threadId: checkpoint.threadId, runId }, ports);
  const results = listNodeResults(step);
  const started = log.state.children.filter(({ start }) => start.checkpointId === checkpoint.checkpointId);
  const entries = started.map((child) => [log.idOf(child), child] as const);
  return new Map(entries.filter(([id]) => !results.some((result) => hasHandle(result, [id]))));
}

function listNodeResults({ checkpoint, writes }: StoredCheckpoint): TaskWrites[] {
  const nodeIds = scheduledTaskIds({ ...decodeBody(checkpoint), checkpointId: checkpoint.checkpointId }, "");
  return writes.filter((write) => isDone(write) && nodeIds.has(write.taskId));
}

/** A detached child outlives its parent's work. */
function isCancelledByRestart({ start, end }: Child): boolean {
  return !end && !start.detached;
}
