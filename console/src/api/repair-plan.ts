/** Connects the planner of repairs to the console's client. */
import { Code, ConnectError } from "@connectrpc/connect";
import { isErrorCode } from "../../../src/errors.ts";
import type { RepairOptions, RepairResult } from "../../../src/run/api/repair-api.ts";
import {
  applyRepairPlan,
  planRepairs,
  type RepairClient,
  type RepairOutcome,
  type RepairPlan,
  type RepairPlanOptions,
  type RepairSubject,
} from "../../../src/run/api/repair-planner.ts";
import { repairOptionsToWire, repairPreviewFromWire } from "../../../src/server/rpc/runs/repair-conversion.ts";
import type { Progress } from "./bulk-actions.ts";
import { client, hasCode, isOutcomeUnknown, messageOf } from "./client.ts";
import { isHalted, isUnfinished, type Run, RunErrorSchema, RunStatus, statusName, toMs } from "./messages.ts";
import { sendOnce } from "./send-once.ts";

export type RepairAction = RepairOptions["action"];
export type ConsolePlan = RepairPlan<RepairSubject>;

export function planRepair(
  runs: readonly Run[],
  options: RepairPlanOptions,
  { signal, report }: Progress,
): Promise<ConsolePlan> {
  return planRepairs(createRepairClient(signal), runs.map(toSubject), options, { signal, onProgress: report });
}

export function applyRepair(plan: ConsolePlan, { signal, report }: Progress): Promise<RepairOutcome[]> {
  return applyRepairPlan(createRepairClient(signal), plan, { signal, onProgress: report });
}

export function canCancel(run: Run): boolean {
  return isUnfinished(run) || run.status === RunStatus.INTERRUPTED || isHalted(run.error);
}

function createRepairClient(signal: AbortSignal): RepairClient<RepairSubject> {
  return {
    get: async (runId) => toSubject((await client.get({ runId }, { signal })).run!),
    preview: async (runId, options) =>
      repairPreviewFromWire(await client.previewRepair({ runId, ...repairOptionsToWire(options) }, { signal })),
    // A request that is in flight is not aborted, because its outcome would then be unknown.
    repair: (runId, options) =>
      sendOnce({
        identity: ["repair", runId, repairOptionsToWire(options)],
        title: `Repair runs (${options.action})`,
        // The run may have failed again since a lost response, and a new preview would then confirm a second repair.
        prepare: () => options.confirm,
        send: async (confirm) =>
          (await client.repair({ runId, ...repairOptionsToWire(options), confirm })).result as RepairResult,
      }),
    toRefusal(error) {
      const code = ConnectError.from(error).findDetails(RunErrorSchema)[0]?.code;
      // A residency violation shares its status code with a missing permission, but concerns one run.
      const isDenied = hasCode(error, Code.PermissionDenied) && code !== "ResidencyViolation";
      if (signal.aborted || isDenied || isOutcomeUnknown(error) || hasCode(error, Code.Unauthenticated)) throw error;
      return { code: isErrorCode(code) ? code : "Internal", message: messageOf(error) };
    },
  };
}

function toSubject({ runId, status, createdAt, parentRunId, error }: Run): RepairSubject {
  return {
    runId,
    status: statusName(status) as RepairSubject["status"],
    createdAtMs: toMs(createdAt),
    parentRunId,
    error: error && { message: error.message, cause: error.causes[0] },
  };
}
