/** Starts and stops all background jobs of the runs service. */
import { type BackgroundJob, type JobName, type ProcessRole, processRoles } from "../../run/background-job.ts";

/** The first role in which a process runs each job. */
const firstRoles: Readonly<Record<JobName, ProcessRole>> = {
  timers: "application",
  heldRuns: "application",
  waitRepair: "application",
  schedules: "recovery",
  cleanup: "server",
  threadExpiry: "server",
  webhooks: "recovery",
};

/** A job is undefined if its feature is disabled. */
export type BackgroundJobs = Readonly<Record<JobName, BackgroundJob | undefined>>;

export function startJobs(jobs: BackgroundJobs, role: ProcessRole): void {
  for (const name of Object.keys(firstRoles) as JobName[])
    if (processRoles.indexOf(role) >= processRoles.indexOf(firstRoles[name])) jobs[name]?.start(role);
}

export async function closeJobs(jobs: BackgroundJobs): Promise<void> {
  await Promise.all(Object.values(jobs).map((job) => job?.close()));
}
