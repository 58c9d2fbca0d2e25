/** Connects the planner of repairs to the console's client. */
import { Code, ConnectError } from "@connectrpc/connect";
import { isErrorCode } from "../../../src/errors.ts";
import {
  applyRepairPlan,
  planRepairs,
  type RepairClient,
  type RepairOutcome,
  type RepairPlan,
  type RepairPlanOptions,
  type RepairSubject,
} from "../../../src/run/api/repair/repair-planner.ts";
import type { RepairOptions, RepairResult } from "../../../src/run/api/repair-api.ts";
import {
  repairOptionsToWire,
  repairPreviewFromWire,
  successorsToWire,
} from "../../../src/server/rpc/runs/repair-conversion.ts";
import type { Progress, RunSelection } from "./bulk-actions.ts";
import { client, hasCode, isOutcomeUnknown, messageOf } from "./client.ts";
import { isHalted, isUnfinished, type Run, RunErrorSchema, RunStatus, statusName, toMs } from "./messages.ts";
import { sendOnce } from "./send-once.ts";

export type RepairAction = RepairOptions["action"];
export type ConsolePlan = RepairPlan<RepairSubject>;

export async function planRepair(
  { runs, successors }: RunSelection,
  options: RepairPlanOptions,
  { signal, report }: Progress,
): Promise<ConsolePlan> {
  const plan = await planRepairs(createRepairClient(signal), runs.map(toSubject), options, {
    signal,
    onProgress: report,
  });
  return options.action === "cancel" ? { ...plan, successors } : plan;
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
    async repair(runId, options) {
      const request = { runId, ...repairOptionsToWire(options), ...successorsToWire(options) };
      const send = async (confirm: string) => (await client.repair({ ...request, confirm })).result as RepairResult;
      if (options.successors) return await send("");
      return await sendOnce({
        identity: ["repair", runId, repairOptionsToWire(options)],
        title: `Repair runs (${options.action})`,
        // The run may have failed again since a lost response, and a new preview would then confirm a second repair.
        prepare: () => options.confirm,
        send,
      });
    },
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
