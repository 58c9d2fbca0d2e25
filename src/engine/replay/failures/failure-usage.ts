/** A replayed failure runs none of the agents that its call had run, so its record holds what they had used. */
import { nearestUsageTracker } from "../../graph/nodes/usage-tracker-lookup.ts";
import type { TaskAttempt } from "../../scope/task-attempt.ts";

interface Tracker {
  snapshot(includes: (ns: string) => boolean): unknown;
  restore(snapshot: unknown): void;
}

/** Returns undefined outside an agent's tool call, or if the call in this slot has run no agent. */
export function readCallUsage(attempt: TaskAttempt, slot: string): unknown {
  return nearestUsageTracker<Tracker>(attempt.context)?.snapshot((ns) => attempt.isNamespaceOfCall(ns, slot));
}

export function restoreCallUsage(attempt: TaskAttempt, usage: unknown): void {
  nearestUsageTracker<Tracker>(attempt.context)?.restore(usage);
}
