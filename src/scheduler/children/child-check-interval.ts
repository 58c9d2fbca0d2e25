import type { Ports } from "../../ports.ts";
import { virtualPollIntervalMs } from "../../run/background-job.ts";
import { minCheckIntervalMs } from "../../storage/waits/children/child-log.ts";
import type { ChildLogState } from "../../storage/waits/children/child-log-state.ts";

export const maxCheckIntervalMs = 40_000;
/** A full check reads every admitted child, so this limits it to about 200 reads of children a second. */
const checkIntervalPerChildMs = 5;

/**
 * Returns the time between two full checks of a parent's children. It grows with the age of the last child, in powers of two so
 * that processes agree on the due times.
 */
export function childCheckIntervalMs({ children }: ChildLogState, { clock, timers }: Ports): number {
  const ageMs = clock.wallMs() - (children.at(-1)?.start.atMs ?? clock.wallMs());
  const forAgeMs = Math.min(ageMs / 8, timers.virtual ? virtualPollIntervalMs : maxCheckIntervalMs);
  const admitted = children.filter(({ isAdmitted, end }) => isAdmitted && !end).length;
  const wantedMs = Math.max(minCheckIntervalMs, forAgeMs, admitted * checkIntervalPerChildMs);
  return minCheckIntervalMs * 2 ** Math.floor(Math.log2(wantedMs / minCheckIntervalMs));
}
