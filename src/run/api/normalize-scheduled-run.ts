import { checkMetadata } from "../request/check-metadata.ts";
import { normalizeRunContext } from "../request/normalize-run-context.ts";
import type { ScheduleRequest, ScheduleView } from "./runs-api.ts";

/** Returns a schedule's run as it is stored and listed. Throws `InvalidArgument` for an invalid rule or metadata. */
export function normalizeScheduledRun({ context, ...run }: ScheduleRequest["run"]): ScheduleView["run"] {
  if (run.metadata !== undefined) checkMetadata(run.metadata);
  return context ? { ...run, context: normalizeRunContext(context) } : run;
}

export function scheduledRunId(scheduleId: string, dueMs: number): string {
  return `${scheduleId}@${new Date(dueMs).toISOString()}`;
}

export function timeOfScheduledRun(runId: string): number {
  return Date.parse(runId.slice(runId.lastIndexOf("@") + 1));
}

/** A caller may also choose such an ID. */
export function mayBeScheduledRunId(runId: string): boolean {
  return /@[\d+-]+T[\d:.]+Z$/.test(runId);
}
