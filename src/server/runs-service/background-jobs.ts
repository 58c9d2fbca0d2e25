/** Starts and stops all background jobs of a worker or a runs service. */
import { type BackgroundJob, type JobName, type ProcessRole, processRoles } from "../../run/background-job.ts";

/** The first role in which a process runs each job. */
const firstRoles = {
  threadRetention: "worker",
  runRetention: "worker",
  timers: "application",
  heldRuns: "application",
  waitRepair: "application",
  schedules: "recovery",
  scheduleMarkers: "recovery",
  cleanup: "server",
  threadExpiry: "server",
  webhooks: "recovery",
} as const;

/** The jobs with one of these first roles. A job is undefined if its feature is disabled. */
type JobsOf<Role extends ProcessRole> = {
  readonly [Name in JobName as (typeof firstRoles)[Name] extends Role ? Name : never]: BackgroundJob | undefined;
};

export type WorkerJobs = JobsOf<"worker">;
export type ServiceJobs = JobsOf<Exclude<ProcessRole, "worker">>;
type BackgroundJobs = Partial<JobsOf<ProcessRole>>;

export function startJobs(jobs: BackgroundJobs, role: ProcessRole): void {
  for (const name of Object.keys(firstRoles) as JobName[])
    if (processRoles.indexOf(role) >= processRoles.indexOf(firstRoles[name])) jobs[name]?.start(role);
}

export async function closeJobs(jobs: BackgroundJobs): Promise<void> {
  await Promise.all(Object.values(jobs).map((job) => job?.close()));
}
