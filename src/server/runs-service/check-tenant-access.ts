/** Keeps a caller that is confined to a tenant from the runs, threads and schedules of all others. */

import { AgentmaticError } from "../../errors.ts";
import type { Call } from "../../run/api/middleware.ts";
import type { ScheduleView } from "../../run/api/runs-api.ts";
import { checkId, hasTenantPrefix } from "../../run/ids.ts";
import { isOtherTenant, namedTenant } from "../../run/owner.ts";
import type { Schedules } from "../../scheduler/schedules/schedules.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { runNotFound } from "../../storage/checkpoint/store-errors.ts";
import { checkThreadTenant, findRunTenant } from "../../storage/waits/thread-tenant.ts";

/**
 * Throws `NotFound` if the call names what another tenant owns. A listing filters its results instead, and a write that stores an
 * owner is checked when it claims its thread.
 */
export async function checkTenantAccess(
  saver: Saver,
  schedules: Pick<Schedules, "list">,
  { operation: { tenancy, content, ids }, request }: Call,
): Promise<void> {
  const { confinedTo: tenant } = request;
  const [field] = ids;
  if (tenant === undefined || field === undefined || tenancy === "partition") return;
  if (content !== "none" && content !== "json") return;
  const id = request[field];
  checkId(field, id);
  if (field === "threadId") return await checkThreadTenant(saver, id, { tenant });
  if (field === "runId") {
    const run = await saver.getRun(id, { omitInput: true });
    if (run && ((await findRunTenant(saver, run.spec)) ?? tenant) !== tenant) throw runNotFound(id);
    return;
  }
  const [schedule] = await schedules.list({ scheduleId: id, omitInput: true });
  if (isOtherTenant(schedule?.run.context, { tenant }))
    throw new AgentmaticError("NotFound", "scheduleId: this tenant has no schedule with this ID.");
}

/** Whether a caller that is confined to `tenant`, if to any, lists the schedule. */
export function isScheduleOfTenant({ scheduleId, run }: ScheduleView, tenant: string | undefined): boolean {
  if (tenant === undefined) return true;
  const named = namedTenant(run?.context ?? {});
  return named === undefined ? hasTenantPrefix(scheduleId, tenant) : named === tenant;
}
