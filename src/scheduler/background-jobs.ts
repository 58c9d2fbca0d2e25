/**
 * Starts and stops all background jobs of a worker or a runs service.
 *
 * A process has one of the `processRoles`, and each role includes the work of those before it. For example, a process in the role
 * `recovery` wakes runs and fires schedules, but leaves `cleanup` to a `server`.
 */
import { type BackgroundJob, type JobName, mayRunJob, type ProcessRole, processRoles } from "../run/background-job.ts";

/** The lowest role that runs each job. */
const minimumRoles = {
  threadRetention: "worker",
  runRetention: "worker",
  wakeUps: "application",
  timers: "application",
  heldRuns: "application",
  childScan: "application",
  schedules: "recovery",
  scheduleMarkers: "recovery",
  cleanup: "server",
  threadExpiry: "server",
  webhooks: "recovery",
} as const;

/**
 * An object with a key for each job whose minimum role is among `Role`. Every key is required, so that adding a job to the table fails
 * to compile until its owner creates it. The value is undefined if the job's feature is disabled.
 */
type JobsOf<Role extends ProcessRole> = {
  readonly [Name in JobName as (typeof minimumRoles)[Name] extends Role ? Name : never]: BackgroundJob | undefined;
};

export type WorkerJobs = JobsOf<"worker">;
export type ServiceJobs = JobsOf<Exclude<ProcessRole, "worker">>;
type BackgroundJobs = Partial<JobsOf<ProcessRole>>;

/** Starts the jobs that `role` includes, except those that a preview leaves to production. A process calls it again when it takes on a higher role. */
export function startJobs(jobs: BackgroundJobs, role: ProcessRole): void {
  for (const name of Object.keys(minimumRoles) as JobName[])
    if (includesRole(role, minimumRoles[name]) && mayRunJob(name)) jobs[name]?.start(role);
}

export async function closeJobs(jobs: BackgroundJobs): Promise<void> {
  await Promise.all(Object.values(jobs).map((job) => job?.close()));
}

function includesRole(role: ProcessRole, other: ProcessRole): boolean {
  return processRoles.indexOf(role) >= processRoles.indexOf(other);
}
