/** Marks the tasks without whose outcomes a function has paused. A replay must not take such a call for the addition of a deploy. */
import { patchRecordName } from "../../../storage/checkpoint/format/patch-records.ts";
import { formatSlot, hashName } from "../../records/calls/slot.ts";
import type { CallLog } from "./call-log.ts";

export function hasLingered(log: CallLog, slot: string): boolean {
  return log.find(markOf(slot)) !== undefined;
}

export async function markLingered(log: CallLog, slot: string): Promise<void> {
  if (!hasLingered(log, slot))
    await log.save(markOf(slot), { name: patchRecordName, outcome: { value: true } }, "waits");
}

function markOf(slot: string): string {
  return formatSlot(hashName(["lingering", slot]), 0);
}
