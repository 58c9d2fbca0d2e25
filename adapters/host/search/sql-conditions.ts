/** SQL expressions that searches and listings share. */
import type { ThreadStatus } from "../../../src/run/api/thread-search-and-store-api.ts";
import type { RunStatus } from "../../../src/run/run-record.ts";
import type { SearchDialect } from "./sql-dialect-interface.ts";

export type Optional<T> = T | false | "" | undefined;

export const runStatusesOf: Readonly<Record<ThreadStatus, readonly RunStatus[]>> = {
  idle: ["succeeded", "cancelled"],
  busy: ["queued", "running"],
  interrupted: ["interrupted"],
  error: ["failed", "dead"],
};

/** The ID of the run that gives the thread its status. A paused or woken run may be older than the thread's last run. */
export function currentRunOf({ thread }: SearchDialect, id: string): string {
  return `coalesce(${thread.activeRun(id)}, ${thread.pausedRun(id)}, ${thread.lastInvocation(id)})`;
}

export function threadStatusOf(sql: SearchDialect, id: string): string {
  return `CASE ${sql.run.lookup(currentRunOf(sql, id), "r.status")} WHEN 'queued' THEN 'busy' WHEN 'running' THEN 'busy'
    WHEN 'interrupted' THEN 'interrupted' WHEN 'failed' THEN 'error' WHEN 'dead' THEN 'error' ELSE 'idle' END`;
}

/** NULL if the thread has neither a record nor a run. */
export function threadCreatedAt({ record, run, thread, spec }: SearchDialect, id: string): string {
  return `coalesce(${record.createdAt(id)}, ${run.lookup(thread.firstRun(id), spec.createdAt)})`;
}

export function isNoCompanion(id: string): string {
  return `substr(${id}, 1, length(@companionPrefix)) <> @companionPrefix`;
}

export function inTenantRange(id: string): string {
  return `${id} >= @tenantPrefix AND ${id} < @tenantEnd`;
}

export function allOf(...conditions: readonly Optional<string>[]): string {
  return conditions.filter(Boolean).join(" AND ") || "TRUE";
}
