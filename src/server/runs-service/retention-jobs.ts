/** Creates the jobs behind a worker's `--thread-ttl` and `--run-ttl`. They need only the store. */

import type { Ports } from "../../ports.ts";
import { hashJson } from "../../run/request/metadata.ts";
import { zoneStores } from "../../run/store/document-index.ts";
import { noProgress } from "../../run/store/sweep-progress.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { abortableSaver } from "../../storage/retention/abortable-saver.ts";
import {
  checkDurationMs,
  defaultSweepIntervalMs,
  type SweepSubject,
  sweepAndLog,
} from "../../storage/retention/periodic-sweep.ts";
import { RunExpiry } from "../../storage/retention/run-expiry.ts";
import { ThreadExpiry, type ThreadExpiryOptions } from "../../storage/retention/thread-expiry.ts";
import { fitRefreshInterval, withoutRefresh } from "../../storage/retention/ttl-refreshing-saver.ts";
import type { WorkerJobs } from "./background-jobs.ts";
import { SweepJob } from "./sweep-job.ts";

interface RetentionOptions {
  readonly threadTtlMs?: number | undefined;
  readonly runTtlMs?: number | undefined;
  readonly expireInterrupted?: boolean | undefined;
}

const hashDigits = 16;

/** @throws `InvalidArgument` if a TTL is not positive. */
export function createRetentionJobs(saver: Saver, ports: Ports, options: RetentionOptions): WorkerJobs {
  const { threadTtlMs, runTtlMs, expireInterrupted = false } = options;
  if (threadTtlMs !== undefined) fitRefreshInterval(saver, checkDurationMs("ttlMs", threadTtlMs));
  return {
    threadRetention:
      threadTtlMs === undefined
        ? undefined
        : createJob(saver, ports, "threads", { ttlMs: threadTtlMs, expireInterrupted }),
    runRetention: runTtlMs === undefined ? undefined : createJob(saver, ports, "runs", { ttlMs: runTtlMs }),
  };
}

function createJob(
  saver: Saver,
  ports: Ports,
  subject: SweepSubject,
  policy: Pick<ThreadExpiryOptions, "ttlMs" | "expireInterrupted">,
): SweepJob {
  const intervalMs = defaultSweepIntervalMs(subject, checkDurationMs("ttlMs", policy.ttlMs));
  const Expiry = subject === "threads" ? ThreadExpiry : RunExpiry;
  return new SweepJob({
    store: zoneStores(saver)[0]!,
    // A sweep with other settings or zones does not replace this one, and a new TTL deletes nothing during its first interval.
    key: `sweep/${subject}-${hashJson([policy, [...(saver.zones?.keys() ?? [])]], hashDigits)}`,
    ports,
    intervalMs,
    subject: `expired ${subject}`,
    sweep(signal, progress) {
      // A position names a run or thread, which must not be stored in another zone.
      const options = { ...policy, ports, progress: saver.zones ? noProgress : progress };
      return sweepAndLog(new Expiry(abortableSaver(withoutRefresh(saver), signal), options), subject, ports);
    },
  });
}
