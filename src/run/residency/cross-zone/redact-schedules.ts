import type { ScheduleView } from "../../api/runs-api.ts";
import { isInfrastructureError } from "../../errors/transient-store-errors.ts";
import { normalizeRunContext } from "../../request/normalize-run-context.ts";
import type { ResidencyRule } from "../../run-record.ts";
import type { ResidencyEnforcer } from "../residency-enforcer.ts";
import { redactSchedule } from "./redacted-runs-api.ts";

type ScheduleRules = Pick<ResidencyEnforcer, "read" | "threadRule"> & Partial<Pick<ResidencyEnforcer, "graphRule">>;
type AllowsReader = (rule: ResidencyRule | undefined) => boolean;

/** Removes the input of every schedule whose own rule, graph's rule or thread's current rule excludes the reader. */
export async function redactSchedules(
  schedules: readonly ScheduleView[],
  rules: ScheduleRules,
  allowsReader: AllowsReader,
): Promise<ScheduleView[]> {
  const views: ScheduleView[] = [];
  for (const schedule of schedules) {
    views.push((await isVisible(schedule, rules, allowsReader)) ? schedule : redactSchedule(schedule));
  }
  return views;
}

async function isVisible(
  { scheduleId, run }: ScheduleView,
  rules: ScheduleRules,
  allowsReader: AllowsReader,
): Promise<boolean> {
  try {
    if (!allowsReader(rules.read(normalizeRunContext(run.context ?? {}).residency))) return false;
  } catch {
    // Earlier releases stored rules unchecked. An invalid one allows no reader, and must not break the listing.
    return false;
  }
  try {
    if (!allowsReader(await rules.graphRule?.(run.threadId ?? scheduleId, run.graph, run.version))) return false;
  } catch (thrown) {
    if (isInfrastructureError(thrown)) throw thrown;
    // The graph's rule is unreadable, so it may exclude the reader.
    return false;
  }
  return run.threadId === undefined || allowsReader(await rules.threadRule(run.threadId));
}
