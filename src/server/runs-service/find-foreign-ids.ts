/** Finds out in the store whether a run, thread or schedule is outside the tenant to which a caller is confined. */

import { type IsForeignId, isScheduleOfTenant } from "../../run/api/confine-to-tenant.ts";
import { namedTenant } from "../../run/owner.ts";
import type { Schedules } from "../../scheduler/schedules/schedules.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { isThreadOutsideTenant } from "../../storage/waits/thread-tenant.ts";
import { findRun } from "./find-run.ts";

export function findForeignIdsInStore(saver: Saver, schedules: Pick<Schedules, "list">): IsForeignId {
  return async (kind, id, tenant) => {
    if (kind === "threadId") return await isThreadOutsideTenant(saver, id, tenant);
    if (kind === "scheduleId")
      return (await schedules.list({ scheduleId: id, omitInput: true })).some(
        (schedule) => !isScheduleOfTenant(schedule, tenant),
      );
    // The ID of a resume leads to its run too.
    const run = (await saver.getRun(id, { omitInput: true })) ?? (await findRun(saver, id));
    if (!run) return false;
    const named = namedTenant(run.spec);
    return named === undefined ? await isThreadOutsideTenant(saver, run.spec.threadId, tenant) : named !== tenant;
  };
}
