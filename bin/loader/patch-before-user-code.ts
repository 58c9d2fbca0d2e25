import { currentBody } from "../../src/engine/graph/nodes/body-context.ts";
import { replaceDate } from "../../src/run/globals/body/patch-date.ts";
import { patchForBodies } from "../../src/run/globals/body/patch-for-bodies.ts";
import { patchTimers } from "../../src/run/globals/body/patch-timers.ts";

/**
 * Patches the clock, the timers and the random functions for workflow bodies, so that a library that saves one of them saves the patch. Only the
 * entry of a process may call this: a module that has already saved `Date` would find it unequal to the new class.
 */
export function patchBeforeUserCode(): void {
  replaceDate(currentBody);
  patchForBodies(currentBody);
  patchTimers(currentBody);
}
