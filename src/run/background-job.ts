/** The jobs that poll a store: their lifecycle, default intervals and behaviour in a preview. Any number of processes may run a job at once. */

import { findPreview } from "./preview.ts";

/**
 * How much background work a process does. Each role includes those before it.
 *
 * - `worker`: it needs only the store.
 * - `application`: its coordinator has connected, for example to call `invoke`.
 * - `recovery`: it also finishes what other processes left, but does not serve the runs API.
 * - `server`: it serves the runs API.
 */
export const processRoles = ["worker", "application", "recovery", "server"] as const;
export type ProcessRole = (typeof processRoles)[number];

export interface BackgroundJob {
  /** May be called again, also with another role. */
  start(role: ProcessRole): void;
  /** Stops the job permanently. It waits for a poll in progress, but aborts a sweep. */
  close(): Promise<void>;
}

/** The longest time between two polls of each job. A process polls sooner for work that it has stored or seen itself. */
export const jobIntervalsMs = {
  wakeUps: 15_000,
  timers: 15_000,
  heldRuns: 60_000,
  /** The time between two pages. A longer pause follows each complete scan. */
  childScan: 10_000,
  schedules: 10_000,
  webhooks: 10_000,
  /** Once a minute, because the TTLs of single threads are set in minutes. */
  threadExpiry: 60_000,
  cleanup: 3_600_000,
  scheduleMarkers: 3_600_000,
  /** A short TTL shortens these two intervals. */
  threadRetention: 3_600_000,
  runRetention: 3_600_000,
} as const;

/** The jobs that delete old data first look for work after this long, which keeps them out of a process's startup. */
export const sweepStartDelayMs = 1_000;

export type JobName = keyof typeof jobIntervalsMs;

/** The pollers that are part of another object. Each starts and stops with the object named here. */
export const standaloneJobIntervalsMs = {
  /** `QueueDepthReporter`. Frequent enough for autoscalers, which poll at most every 15 seconds. */
  queueDepth: 5_000,
  /** `KeyQuota`, one for each queue key in use. */
  quotaUpdate: 2_000,
  /** `ClusterLimits`, which deletes unused quotas. */
  quotaSweep: 60_000,
  /** `DeclaredSchedules`, which renews the schedules of its app's workflows. */
  declaredSchedules: 10_000,
  /** `LineSweeper`, which reads the first reminder of the lines. */
  lines: 2_500,
  /** `ErasureWatcher`, which clears the caches of its process. */
  erasures: 5_000,
} as const;

/** The background jobs that have no interval here, because the component that runs each one schedules it. */
type UnscheduledJobName = "recovery" | "abandonedClaims" | "runEndReports" | "indexRepair" | "appPresence";
type AnyJobName = JobName | keyof typeof standaloneJobIntervalsMs | UnscheduledJobName;

/**
 * What each job does in a preview. A job that is missing here fails to compile.
 *
 * - `own`: it changes only what belongs to this process, or to a run that the coordinator's `RunScope` includes.
 * - `off`: it acts on the whole store, and so is left to production.
 */
const previewPolicies: Readonly<Record<AnyJobName, "own" | "off">> = {
  wakeUps: "own",
  timers: "own",
  heldRuns: "own",
  childScan: "own",
  webhooks: "own",
  recovery: "own",
  runEndReports: "own",
  queueDepth: "own",
  quotaUpdate: "own",
  erasures: "own",
  lines: "own",
  schedules: "off",
  declaredSchedules: "off",
  scheduleMarkers: "off",
  threadExpiry: "off",
  cleanup: "off",
  threadRetention: "off",
  runRetention: "off",
  quotaSweep: "off",
  abandonedClaims: "off",
  indexRepair: "off",
  appPresence: "off",
};

/** Whether this process may run the job. `startJobs` checks this for its jobs; code that starts any other job must check it itself. */
export function mayRunJob(name: AnyJobName): boolean {
  return previewPolicies[name] === "own" || findPreview() === undefined;
}

/** A virtual clock would take minutes of real time to step through days of polls. */
export const virtualPollIntervalMs = 86_400_000;
