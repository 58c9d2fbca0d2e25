/** Finds the tasks with `maxAttempts: 1` that may have had their effect, and that a retry or restart would start again. */

import type { Ports } from "../../../ports.ts";
import { isUnknownOutcome, unknownOutcomeReason } from "../../../run/errors/unknown-outcome.ts";
import { isWithinRule } from "../../../run/residency/rule.ts";
import type { RunRecord } from "../../../run/run-record.ts";
import { decodeValue } from "../../../storage/checkpoint/codec/state-codec.ts";
import { isWithinCalls, readDiscarded } from "../../../storage/checkpoint/format/discarded-calls.ts";
import type { Saver, StoredCheckpoint } from "../../../storage/checkpoint/saver.ts";
import { type RetryState, retrySuffix } from "../../records/calls/retry-record.ts";
import { eachContinuedChild } from "./each-continued-child.ts";
import { listNamespaces, listStepCalls, type StepCall } from "./list-step-calls.ts";
import type { RetryPlan } from "./plan-retry.ts";

/** The calls whose outcomes are discarded: some by a retry from a task, `all` by a restart, and `none` by a plain retry. */
export type Discards = Pick<RetryPlan, "moved" | "cleared"> | "all" | "none";

/** Returns the names of the tasks, also of those in subgraphs and in the children that the retry continues. A name may be "". */
export async function listUnknownOutcomes(
  { saver, ports }: { readonly saver: Saver; readonly ports: Ports },
  run: RunRecord,
  step: StoredCheckpoint | undefined,
  discards: Discards,
): Promise<string[]> {
  if (!step) return [];
  const names = await listInRun(saver, run, step, discards);
  for await (const child of eachContinuedChild(saver, ports, run)) {
    const { threadId, residency } = child.spec;
    // The caller has checked only the parent's rule. Of a child with a stricter one, only the error's reason is used.
    const mayRead = !residency || isWithinRule(run.spec.residency, residency);
    const childStep = mayRead ? await saver.get(threadId, "") : undefined;
    if (childStep) names.push(...(await listInRun(saver, child, childStep, discards === "all" ? "all" : "none")));
    else if (child.state.outcome?.error?.details?.reason === unknownOutcomeReason) names.push("");
  }
  const named = new Set(names);
  if (named.size > 1) named.delete("");
  return [...named].sort();
}

async function listInRun(saver: Saver, run: RunRecord, step: StoredCheckpoint, discards: Discards): Promise<string[]> {
  const calls = await listStepCalls(saver, step);
  const isDiscarded = createDiscardTest(discards);
  const names = listInStep(step, calls, isDiscarded);
  // The error of a subgraph or child keeps the reason of the task that has failed it.
  for (const { taskId, finalFailure, name = "" } of calls.values())
    if (isUnknownOutcome(finalFailure?.thrown) && isDiscarded(taskId))
      names.push(String(finalFailure.thrown.details.task ?? name));
  const callsByNs = new Map([...calls.values()].map((call) => [call.ns, call]));
  for (const ns of await listNamespaces(saver, step)) {
    const call = callsByNs.get(ns.split("|")[0]);
    const isRestarted = discards === "all" || (call !== undefined && isDiscarded(call.taskId));
    const inner = isRestarted || !call || !isSettled(call) ? await saver.get(run.spec.threadId, ns) : undefined;
    if (inner && listStartedTasks(inner).length > 0)
      names.push(...listInStep(inner, await listStepCalls(saver, inner), () => isRestarted));
  }
  const details = run.state.outcome?.error?.details;
  if (names.length === 0 && details?.reason === unknownOutcomeReason) names.push(String(details.task ?? ""));
  return names;
}

/** A task that was cut off throws at its next execution instead of starting, unless its record is discarded. */
function listInStep(
  step: StoredCheckpoint,
  calls: ReadonlyMap<string, StepCall>,
  isDiscarded: (taskId: string) => boolean,
): string[] {
  const settledIds = new Set([...calls.values()].filter(isSettled).map(({ taskId }) => taskId));
  return listStartedTasks(step)
    .filter(({ taskId, isCutOff }) => isDiscarded(taskId) || !(isCutOff || isWithinCalls(settledIds, taskId)))
    .map(({ taskId }) => calls.get(taskId)?.name ?? "");
}

/** Lists the step's tasks that have used their one attempt, and have neither returned nor thrown an error of their own. */
function listStartedTasks({ writes }: StoredCheckpoint): { taskId: string; isCutOff: boolean }[] {
  const discarded = readDiscarded(writes);
  // A task clears its record with its result, but the node of an agent's tool does not.
  const finished = new Set(writes.flatMap(({ kind, taskId }) => (kind === "done" ? taskId : [])));
  return writes.flatMap((write) => {
    const state = write.taskId.endsWith(retrySuffix) ? (decodeValue(write.data) as RetryState | undefined) : undefined;
    const taskId = write.taskId.slice(0, -retrySuffix.length);
    if (!state?.hasStarted || isWithinCalls(discarded, taskId)) return [];
    const isCutOff = state.exhaustedIn === undefined && !finished.has(taskId);
    return isCutOff || state.isOutcomeUnknown ? [{ taskId, isCutOff }] : [];
  });
}

function createDiscardTest(discards: Discards): (taskId: string) => boolean {
  if (typeof discards === "string") return () => discards === "all";
  const [moved, cleared] = [discards.moved, discards.cleared].map(
    (calls) => new Set(calls.map(({ taskId }) => taskId)),
  );
  return (taskId) => cleared!.has(taskId) || isWithinCalls(moved!, taskId);
}

/** Whether a replay delivers the call's stored outcome. */
function isSettled({ status, finalFailure }: StepCall): boolean {
  return status === "finished" || finalFailure !== undefined;
}
