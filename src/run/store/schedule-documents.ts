/** A schedule is a document named after its ID. */
import { bytesToHex, hexToBytes } from "@noble/hashes/utils.js";
import { normalizeScheduledRun } from "../api/normalize-scheduled-run.ts";
import type { ScheduleRequest, ScheduleView } from "../api/runs-api.ts";
import { isResidencyShorthand } from "../request/normalize-run-context.ts";

export const schedulePrefix = "schedule/";
/** The `nextMs` of a schedule that will not fire again. */
export const neverMs: number = Number.MAX_SAFE_INTEGER;

/**
 * Repairs a schedule with a residency shorthand, such as `residency: "eu"`. Earlier releases stored the shorthand as
 * written, and then rejected every tick. A one-off schedule that never ran for this reason becomes due again.
 */
export function upgradeSchedule(stored: ScheduleView): ScheduleView {
  if (!isResidencyShorthand(stored.run?.context?.residency)) return stored;
  const { problem: _outdated, ...schedule } = stored;
  try {
    return { ...schedule, run: normalizeScheduledRun(stored.run), nextMs: stored.atMs ?? stored.nextMs };
  } catch {
    // The rule is invalid in any form. Each tick reports that in `problem`.
    return stored;
  }
}

type ScheduledRun = ScheduleRequest["run"];

/** Makes a delayed resume fit JSON. It is stored in `encoded`. */
export function packResume(run: ScheduledRun): ScheduledRun {
  return run.encoded ? { ...run, encoded: { kind: "resume", input: bytesToHex(run.encoded.input) as never } } : run;
}

export function unpackResume(run: ScheduledRun): ScheduledRun {
  const input: unknown = run.encoded?.input;
  return typeof input === "string" ? { ...run, encoded: { kind: "resume", input: hexToBytes(input) } } : run;
}

export function withoutResume({ run: { encoded: _encoded, ...run }, ...schedule }: ScheduleView): ScheduleView {
  return { ...schedule, run };
}
