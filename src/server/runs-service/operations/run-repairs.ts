/** Previews and applies the repair of one run. See `RunsApi.repair`. */

import type { CoordinatorCore } from "../../../cluster/coordinator/coordinator-core.ts";
import {
  enterKeyLine,
  rejectsBusyKey,
  retryOfBusyKeyError,
} from "../../../cluster/coordinator/queue/lines/retry-admission.ts";
import { planRepair } from "../../../engine/driver/retry/plan-repair.ts";
import { endingOf } from "../../../engine/driver/retry/prepare-retry.ts";
import { AgentmaticError, invalid } from "../../../errors.ts";
import { skipRepair } from "../../../run/api/repair/repair-planner.ts";
import {
  type ConfirmedRepairOptions,
  checkRepairOptions,
  type RepairOptions,
  type RepairPreview,
  type RepairResult,
} from "../../../run/api/repair-api.ts";
import { isHaltedRun } from "../../../run/errors/halting-refusals.ts";
import { isRetryRefusal, refuseRetry } from "../../../run/errors/retry-refusals.ts";
import { hashJson } from "../../../run/request/metadata.ts";
import { keyPlaceOf } from "../../../run/run-places.ts";
import { isEnding, noteOf, type RunRecord } from "../../../run/run-record.ts";
import { listKeyRuns } from "../../../storage/waits/lines/list-key-runs.ts";
import type { RetryPlan } from "../../../storage/waits/resumes/retry-run.ts";
import { cancelSuccessors } from "./cancel-successors.ts";

/** A repeated request is recognized until the run has been retried this many times since. */
const maxRecognizedRetries = 100;
/** The refusals which say that newer input has taken the run's place. */
const replacedReasons: readonly unknown[] = ["retry-replaced", "retry-thread-advanced"];

/** The ways in which the runs service changes the run. */
export interface RepairActions {
  retry(plan: RetryPlan): Promise<unknown>;
  /** Resolves with false if the run had ended, or another request had cancelled it. */
  cancel(): Promise<boolean>;
}

export async function previewRepair(
  coordinator: CoordinatorCore,
  run: RunRecord,
  options: RepairOptions,
): Promise<RepairPreview> {
  checkRepairOptions(options);
  if (options.action === "cancel") {
    if (isEnding(run.state.status) && !isHaltedRun(run)) return skipRepair("ended", "The run has already ended.");
    const effects = ["Stops, together with its attached children. Its checkpoints are kept, so it can be retried."];
    return { effects, discardsWork: false, confirm: confirmationOf(run, options) };
  }
  try {
    const { effects, discardsWork } = await plan(coordinator, run, options);
    if (await isRejectedByKey(coordinator, run)) return skipRepair("key-busy", retryOfBusyKeyError(run).message);
    const place = keyPlaceOf(run);
    const order = place && { order: { line: place.line, position: place.position } };
    return { effects, discardsWork, confirm: confirmationOf(run, options), ...order };
  } catch (thrown) {
    const { message, details } = AgentmaticError.from(thrown);
    if (isRetryRefusal(thrown)) return skipRepair(String(details.reason).replace("retry-", ""), message);
    throw thrown;
  }
}

/** Does nothing if the run has been continued since the preview, by this request or by any other. */
export async function repairRun(
  coordinator: CoordinatorCore,
  run: RunRecord,
  options: ConfirmedRepairOptions,
  actions: RepairActions,
): Promise<RepairResult> {
  checkRepairOptions(options);
  const { action, successors } = options;
  if (successors) return await cancelSuccessors(coordinator, run, successors);
  const previewedCount = findPreviewedCount(run, options);
  const read = async () => (await coordinator.saver.getRun(run.spec.runId, { omitInput: true })) ?? run;
  if (action === "cancel") {
    const isFirst = previewedCount === countReopenings(run) && (await actions.cancel());
    const { status, cancelRequested } = (await read()).state;
    // A run that was in its last step may have finished all the same.
    if (isEnding(status) ? status !== "cancelled" : !(cancelRequested || isFirst)) return "outdated";
    return isFirst ? "applied" : "repeated";
  }
  let current = run;
  try {
    if (previewedCount === countReopenings(run)) {
      await actions.retry({ ...(await plan(coordinator, run, options)).retry, repair: action });
      return "applied";
    }
  } catch (thrown) {
    // After any other error, this call may have reopened the run itself.
    if (!AgentmaticError.is(thrown, "FailedPrecondition", "ThreadBusy")) throw thrown;
    current = await read();
    if (countReopenings(current) === previewedCount) {
      if (replacedReasons.includes(thrown.details.reason)) return "outdated";
      throw thrown;
    }
  }
  // The caller repairs the key's next run now, and the other request may have been cut off before this step.
  await enterKeyLine(coordinator.lines, current);
  const { count, repair } = noteOf(current.state).reopened!;
  return count === previewedCount + 1 && repair === action ? "repeated" : "outdated";
}

/** Returns how often the run had been reopened at the preview. Throws unless `confirm` belongs to this run and these options. */
function findPreviewedCount(run: RunRecord, options: ConfirmedRepairOptions): number {
  if (!options.confirm) throw invalid("confirm", "is required. Preview the repair, and pass the preview's confirm");
  const count = countReopenings(run);
  const counts = Array.from({ length: Math.min(count, maxRecognizedRetries) + 1 }, (_, age) => count - age);
  const previewed = counts.find((each) => confirmationOf(run, options, each) === options.confirm);
  if (previewed !== undefined) return previewed;
  throw refuseRetry("needs-confirm", "confirm is from the preview of another run or other options. Preview it again");
}

function countReopenings({ state }: RunRecord): number {
  return noteOf(state).reopened?.count ?? 0;
}

async function plan(coordinator: CoordinatorCore, run: RunRecord, options: RepairOptions) {
  await coordinator.connect();
  await coordinator.enforcer.checkRunReader(run.spec);
  return await planRepair(coordinator, run, options);
}

async function isRejectedByKey({ saver, workflowKeys }: CoordinatorCore, run: RunRecord): Promise<boolean> {
  if (!rejectsBusyKey(run, workflowKeys)) return false;
  const others = (await listKeyRuns(saver, keyPlaceOf(run)!.line)).filter(({ spec }) => spec.runId !== run.spec.runId);
  return others.some((other) => !isEnding(other.state.status) || isHaltedRun(other));
}

/** Returns the confirmation token. It stays valid across pauses, but not after a retry. */
function confirmationOf(
  run: RunRecord,
  { action, afterCleanup = false, siblings, repeatUnknown }: RepairOptions,
  count?: number,
): string {
  return hashJson(
    [...endingOf(run, count), action, afterCleanup, siblings ?? "", ...(repeatUnknown ? [true] : [])],
    16,
  );
}
