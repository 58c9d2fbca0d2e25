/**
 * Coordinators name a scheduled run `SCHEDULE@TIME`, but clients expect a UUID. A delayed run's schedule
 * therefore gets a UUID that contains the time (RFC 9562, version 8), and each form is derived from the other.
 */
import { scheduledRunId } from "../../../run/api/normalize-scheduled-run.ts";

/** The version digit, and three that tell these UUIDs from other custom ones. */
const marker = "8de1";
const pattern = new RegExp(`^([\\da-f]{8})-([\\da-f]{4})-${marker}-[\\da-f-]{17}$`);
const uuidLength = 36;

export function newDelayedRunId(atMs: number): string {
  const time = atMs.toString(16).padStart(12, "0");
  return `${time.slice(0, 8)}-${time.slice(8)}-${marker}-${crypto.randomUUID().slice(19)}`;
}

/** Returns any other ID unchanged. */
export function addDueTime(id: string): string {
  const [, high, low] = pattern.exec(id) ?? [];
  return high ? scheduledRunId(id, Number.parseInt(high + low, 16)) : id;
}

/** Returns any other ID unchanged. */
export function removeDueTime(id: string): string {
  const uuid = id.slice(0, uuidLength);
  return addDueTime(uuid) === id ? uuid : id;
}
