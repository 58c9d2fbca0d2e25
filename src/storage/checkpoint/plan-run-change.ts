import { isEnding, isTerminal, type RunState } from "../../run/run-record.ts";
import type { RunChange } from "../../run/store/wait-store-interface.ts";

/**
 * What a change does to its run's thread. `take` makes the run the active run. `release` raises the epoch and activates the next queued
 * run. `fence` only raises the epoch and ends the claim.
 */
export type ThreadEffect = "take" | "release" | "fence" | "none";

/** Returns the effect of `WaitStore.replaceRun` on the thread, or undefined if another run's hold on it forbids the change. */
export function planRunChange(
  { status }: Pick<RunState, "status">,
  holder: "self" | "other" | "none",
  { state, active }: RunChange,
): ThreadEffect | undefined {
  if (isEnding(state.status)) return holder === "self" ? "release" : "none";
  if (holder === "other") return active ? undefined : "none";
  if (holder === "none") return active || !isTerminal(state.status) ? "take" : "none";
  if (!isTerminal(state.status)) return "none";
  if (active === false) return "release";
  return isTerminal(status) ? "none" : "fence";
}

export function holderOf(activeRunId: string | null, runId: string): "self" | "other" | "none" {
  if (activeRunId === null) return "none";
  return activeRunId === runId ? "self" : "other";
}
