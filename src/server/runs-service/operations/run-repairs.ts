/** Previews and applies the repair of one run. See `RunsApi.repair`. */

import type { CoordinatorCore } from "../../../cluster/coordinator/coordinator-core.ts";
import { planRepair } from "../../../engine/driver/retry/plan-repair.ts";
import { endingOf } from "../../../engine/driver/retry/prepare-retry.ts";
import { AgentmaticError, invalid } from "../../../errors.ts";
import {
  type ConfirmedRepairOptions,
  checkRepairOptions,
  type RepairOptions,
  type RepairPreview,
} from "../../../run/api/repair-api.ts";
import { isHaltedRun } from "../../../run/errors/halting-refusals.ts";
import { isRetryRefusal, refuseRetry } from "../../../run/errors/retry-refusals.ts";
import { hashJson } from "../../../run/request/metadata.ts";
import { isEnding, noteOf, type RunRecord } from "../../../run/run-record.ts";
import type { RetryPlan } from "../../../storage/waits/resumes/retry-run.ts";

/** A repeated request is recognized until the run has been retried this many times since. */
const maxRecognizedRetries = 100;

/** The ways in which the runs service changes the run. */
export interface RepairActions {
  retry(plan: RetryPlan): Promise<unknown>;
  cancel(): Promise<unknown>;
}

export async function previewRepair(
  coordinator: CoordinatorCore,
  run: RunRecord,
  options: RepairOptions,
): Promise<RepairPreview> {
  checkRepairOptions(options);
  if (options.action === "cancel") {
    if (isEnding(run.state.status) && !isHaltedRun(run)) return skip("ended", "The run has already ended.");
    const effects = ["Stops, together with its attached children. Its checkpoints are kept, so it can be retried."];
    return { effects, discardsWork: false, confirm: confirmationOf(run, options) };
  }
  try {
    const { effects, discardsWork } = await plan(coordinator, run, options);
    return { effects, discardsWork, confirm: confirmationOf(run, options) };
  } catch (thrown) {
    const { message, details } = AgentmaticError.from(thrown);
    if (isRetryRefusal(thrown)) return skip(String(details.reason).replace("retry-", ""), message);
    throw thrown;
  }
}

/** Does nothing if the run has been continued since the preview, by this request or by any other. */
export async function repairRun(
  coordinator: CoordinatorCore,
  run: RunRecord,
  options: ConfirmedRepairOptions,
  actions: RepairActions,
): Promise<void> {
  checkRepairOptions(options);
  if (!options.confirm) throw invalid("confirm", "is required. Preview the repair, and pass the preview's confirm");
  const count = noteOf(run.state).reopened?.count ?? 0;
  const counts = Array.from({ length: Math.min(count, maxRecognizedRetries) + 1 }, (_, age) => count - age);
  const previewed = counts.find((each) => confirmationOf(run, options, each) === options.confirm);
  if (previewed === undefined)
    throw refuseRetry("needs-confirm", "confirm is from the preview of another run or other options. Preview it again");
  if (previewed !== count) return;
  if (options.action === "cancel") return void (await actions.cancel());
  try {
    await actions.retry((await plan(coordinator, run, options)).retry);
  } catch (thrown) {
    // A copy of this request may have continued the run meanwhile.
    if ((await coordinator.saver.getRun(run.spec.runId, { omitInput: true }))?.state.attempt === run.state.attempt)
      throw thrown;
  }
}

async function plan(coordinator: CoordinatorCore, run: RunRecord, options: RepairOptions) {
  await coordinator.connect();
  await coordinator.enforcer.checkRunReader(run.spec);
  return await planRepair(coordinator, run, options);
}

/** Returns the confirmation token. It stays valid across pauses, but not after a retry. */
function confirmationOf(
  run: RunRecord,
  { action, afterCleanup = false, siblings }: RepairOptions,
  count?: number,
): string {
  return hashJson([...endingOf(run, count), action, afterCleanup, siblings ?? ""], 16);
}

function skip(reason: string, message: string): RepairPreview {
  return { skipped: { reason, message }, effects: [], discardsWork: false, confirm: "" };
}
