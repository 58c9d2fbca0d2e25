/** Creates the jobs behind a worker's `--thread-ttl` and `--run-ttl`. They need only the store. */

import type { Ports } from "../../ports.ts";
import type { BackgroundJob } from "../../run/background-job.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import type { PeriodicSweep } from "../../storage/retention/periodic-sweep.ts";
import { RunExpiry } from "../../storage/retention/run-expiry.ts";
import { ThreadExpiry } from "../../storage/retention/thread-expiry.ts";
import type { WorkerJobs } from "./background-jobs.ts";

interface RetentionOptions {
  readonly threadTtlMs?: number | undefined;
  readonly runTtlMs?: number | undefined;
  readonly expireInterrupted?: boolean | undefined;
}

/** @throws `InvalidArgument` if a TTL is not positive. */
export function createRetentionJobs(saver: Saver, ports: Ports, options: RetentionOptions): WorkerJobs {
  const { threadTtlMs, runTtlMs, expireInterrupted } = options;
  return {
    threadRetention: toJob(threadTtlMs, (ttlMs) => new ThreadExpiry(saver, { ttlMs, expireInterrupted, ports })),
    runRetention: toJob(runTtlMs, (ttlMs) => new RunExpiry(saver, { ttlMs, ports })),
  };
}

/** Closing does not wait for a sweep in progress, which may take longer than the worker has to shut down. */
function toJob(ttlMs: number | undefined, create: (ttlMs: number) => PeriodicSweep): BackgroundJob | undefined {
  if (ttlMs === undefined) return undefined;
  const sweep = create(ttlMs);
  return { start: () => sweep.start(), close: async () => sweep.stop() };
}
