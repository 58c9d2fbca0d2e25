/** Previews and applies the repair of one run. See `RunsApi.repair`. */

import type { CoordinatorCore } from "../../../cluster/coordinator/coordinator-core.ts";
import { planRepair } from "../../../engine/driver/retry/plan-repair.ts";
import { AgentmaticError, invalid } from "../../../errors.ts";
import {
  type ConfirmedRepairOptions,
  checkRepairOptions,
  type RepairOptions,
  type RepairPreview,
} from "../../../run/api/repair-api.ts";
import { linkKindOf } from "../../../run/chain-links.ts";
import { isHaltedRun } from "../../../run/errors/halting-refusals.ts";
import { isRetryRefusal, refuseRetry } from "../../../run/errors/retry-refusals.ts";
import { hashJson } from "../../../run/request/metadata.ts";
import { isEnding, type RunRecord } from "../../../run/run-record.ts";
import type { RetryRequest } from "../../../storage/waits/chain/build-retry-request.ts";
import { readChain, readLatestRun } from "../../../storage/waits/chain/read-chain.ts";
import { readRunStanding } from "../../../storage/waits/chain/run-standing.ts";

/** The ways in which the runs service changes the run. */
export interface RepairActions {
  retry(latest: RunRecord, request: RetryRequest): Promise<unknown>;
  cancel(): Promise<unknown>;
}

export async function previewRepair(
  coordinator: CoordinatorCore,
  named: RunRecord,
  options: RepairOptions,
): Promise<RepairPreview> {
  checkRepairOptions(options);
  const { latest, status } = await readRunStanding(coordinator.saver, named);
  if (options.action === "cancel") {
    if (isEnding(status) && !isHaltedRun(latest)) return skip("ended", "The run has already ended.");
    const effects = ["Stops, together with its attached children. Its checkpoints are kept, so it can be retried."];
    const confirm = confirmationOf(lastStartOf(await readChain(coordinator.saver, latest), latest), options);
    return { effects, discardsWork: false, confirm };
  }
  try {
    const { effects, discardsWork } = await plan(coordinator, latest, options);
    return { effects, discardsWork, confirm: confirmationOf(latest, options) };
  } catch (thrown) {
    const { message, details } = AgentmaticError.from(thrown);
    if (isRetryRefusal(thrown)) return skip(String(details.reason).replace("retry-", ""), message);
    throw thrown;
  }
}

/** Does nothing if the run has been continued since the preview, by this request or by any other. */
export async function repairRun(
  coordinator: CoordinatorCore,
  named: RunRecord,
  options: ConfirmedRepairOptions,
  actions: RepairActions,
): Promise<void> {
  checkRepairOptions(options);
  if (!options.confirm) throw invalid("confirm", "is required. Preview the repair, and pass the preview's confirm");
  const { saver } = coordinator;
  const latest = await readLatestRun(saver, named);
  const chain = await readChain(saver, latest);
  const current = options.action === "cancel" ? lastStartOf(chain, latest) : latest;
  const previewed = [current, ...chain].find((record) => confirmationOf(record, options) === options.confirm);
  if (!previewed)
    throw refuseRetry("needs-confirm", "confirm is from the preview of another run or other options. Preview it again");
  if (previewed !== current) return;
  if (options.action === "cancel") return void (await actions.cancel());
  try {
    await actions.retry(latest, (await plan(coordinator, latest, options)).request);
  } catch (thrown) {
    // A copy of this request may have continued the run meanwhile.
    if ((await readLatestRun(saver, latest)).ticket === latest.ticket) throw thrown;
  }
}

async function plan(coordinator: CoordinatorCore, latest: RunRecord, options: RepairOptions) {
  await coordinator.connect();
  await coordinator.enforcer.checkRunReader(latest.spec);
  return await planRepair(coordinator, latest, options);
}

/** Returns the latest retry, or else the first record. A confirmed cancellation thus stays valid across pauses, but not after a retry. */
function lastStartOf(chain: readonly RunRecord[], latest: RunRecord): RunRecord {
  return chain.findLast(({ spec }) => linkKindOf(spec) === "retry") ?? chain[0] ?? latest;
}

/** Returns the confirmation token. An ended record's step never changes, so the record's ID identifies what the preview showed. */
function confirmationOf({ spec }: RunRecord, { action, afterCleanup = false, siblings }: RepairOptions): string {
  return hashJson([spec.runId, spec.createdAtMs, action, afterCleanup, siblings ?? ""], 16);
}

function skip(reason: string, message: string): RepairPreview {
  return { skipped: { reason, message }, effects: [], discardsWork: false, confirm: "" };
}
