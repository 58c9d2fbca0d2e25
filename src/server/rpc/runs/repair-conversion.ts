/** Converts the options and the preview of a repair. */
import type { ConfirmedRepairOptions, RepairOptions, RepairPreview } from "../../../run/api/repair-api.ts";
import type * as wire from "../gen/agentmatic/v1/service_pb.ts";

type WirePreview = Omit<wire.PreviewRepairResponse, "$typeName" | "$unknown">;

export function repairOptionsToWire({
  action,
  afterCleanup = false,
  siblings,
  repeatUnknown = false,
}: RepairOptions): Pick<wire.RepairRequest, "action" | "afterCleanup" | "siblings" | "repeatUnknown"> {
  return { action, afterCleanup, siblings: siblings ?? "", repeatUnknown };
}

export function successorsToWire({ successors }: ConfirmedRepairOptions): Pick<wire.RepairRequest, "successors"> {
  return successors ? { successors: JSON.parse(JSON.stringify(successors)) } : {};
}

export function repairOptionsFromWire(message: wire.PreviewRepairRequest | wire.RepairRequest): RepairOptions {
  const { action, afterCleanup, siblings, repeatUnknown } = message;
  return { action, afterCleanup, siblings: siblings || undefined, repeatUnknown } as RepairOptions;
}

export function repairPreviewToWire({ skipped, effects, discardsWork, confirm, order }: RepairPreview): WirePreview {
  const { reason: skipReason = "", message: skipMessage = "" } = skipped ?? {};
  return { skipReason, skipMessage, effects: [...effects], discardsWork, confirm, line: "", position: 0, ...order };
}

export function repairPreviewFromWire(message: WirePreview): RepairPreview {
  const { skipReason: reason, skipMessage, effects, discardsWork, confirm, line, position } = message;
  const order = line && { order: { line, position } };
  return { ...(reason && { skipped: { reason, message: skipMessage } }), effects, discardsWork, confirm, ...order };
}
