/** Converts the options and the preview of a repair. */
import type { RepairOptions, RepairPreview } from "../../../run/api/repair-api.ts";
import type * as wire from "../gen/agentmatic/v1/service_pb.ts";

type WirePreview = Omit<wire.PreviewRepairResponse, "$typeName" | "$unknown">;

export function repairOptionsToWire({
  action,
  afterCleanup = false,
  siblings,
}: RepairOptions): Pick<wire.RepairRequest, "action" | "afterCleanup" | "siblings"> {
  return { action, afterCleanup, siblings: siblings ?? "" };
}

export function repairOptionsFromWire(message: wire.PreviewRepairRequest | wire.RepairRequest): RepairOptions {
  const { action, afterCleanup, siblings } = message;
  return { action, afterCleanup, siblings: siblings || undefined } as RepairOptions;
}

export function repairPreviewToWire({ skipped, effects, discardsWork, confirm }: RepairPreview): WirePreview {
  const { reason: skipReason = "", message: skipMessage = "" } = skipped ?? {};
  return { skipReason, skipMessage, effects: [...effects], discardsWork, confirm };
}

export function repairPreviewFromWire(message: WirePreview): RepairPreview {
  const { skipReason: reason, skipMessage, effects, discardsWork, confirm } = message;
  return { ...(reason && { skipped: { reason, message: skipMessage } }), effects, discardsWork, confirm };
}
