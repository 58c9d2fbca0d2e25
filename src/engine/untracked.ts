/** Keeps the values of untracked channels out of what is stored besides the state: Sends, and what callers hand in. */
import type { Packet } from "../checkpoint/body.ts";
import type { Plan } from "../graph/plan.ts";
import { isPlainObject } from "../run/check.ts";
import type { TaskResult } from "./step.ts";

/** Without its keys that name untracked channels; the very same value where it has none. */
export function tracked<T>({ untracked }: Plan, values: T): T {
  if (!untracked || !isPlainObject(values) || !untracked.some((name) => Object.hasOwn(values, name))) return values;
  return Object.fromEntries(Object.entries(values).filter(([name]) => !untracked.includes(name))) as T;
}

/** A Send is often given the whole state. */
export function trackedSends(plan: Plan, sends: readonly Packet[]): readonly Packet[] {
  return plan.untracked ? sends.map((packet) => ({ ...packet, args: tracked(plan, packet.args) })) : sends;
}

export function trackedResult(plan: Plan, result: TaskResult): TaskResult {
  const { untracked } = plan;
  if (!untracked) return result;
  const updates = result.updates.filter(([name]) => !untracked.includes(name));
  return { ...result, updates, sends: trackedSends(plan, result.sends) };
}
