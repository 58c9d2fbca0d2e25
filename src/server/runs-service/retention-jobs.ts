/** Creates the jobs behind a worker's `--thread-ttl` and `--run-ttl`. They need only the store. */

import type { Ports } from "../../ports.ts";
import { hashJson } from "../../run/request/metadata.ts";
import { allowsRegion } from "../../run/residency/rule.ts";
import { Zones, type ZoneTable } from "../../run/residency/zones.ts";
import { zoneStores } from "../../run/store/document-index.ts";
import { eachDocument } from "../../run/store/document-scans-and-updates.ts";
import { readDocument } from "../../run/store/document-store-interface.ts";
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
import { isInStoreZone, type ProcessLocation } from "./is-in-store-zone.ts";
import { SweepJob } from "./sweep-job.ts";

interface RetentionOptions {
  readonly threadTtlMs?: number | undefined;
  readonly runTtlMs?: number | undefined;
  readonly expireInterrupted?: boolean | undefined;
  /** The worker's region. */
  readonly region?: string | undefined;
  readonly zones?: ZoneTable | undefined;
}

const hashDigits = 16;

/** @throws `InvalidArgument` if a TTL is not positive. */
export function createRetentionJobs(saver: Saver, ports: Ports, options: RetentionOptions): WorkerJobs {
  const { threadTtlMs, runTtlMs, expireInterrupted = false, region = "", zones } = options;
  const location = { region, zones: new Zones(zones) };
  if (threadTtlMs !== undefined) fitRefreshInterval(saver, checkDurationMs("ttlMs", threadTtlMs));
  return {
    threadRetention:
      threadTtlMs === undefined
        ? undefined
        : createJob(saver, ports, location, "threads", { ttlMs: threadTtlMs, expireInterrupted }),
    runRetention: runTtlMs === undefined ? undefined : createJob(saver, ports, location, "runs", { ttlMs: runTtlMs }),
  };
}

function createJob(
  saver: Saver,
  ports: Ports,
  location: ProcessLocation,
  subject: SweepSubject,
  policy: Pick<ThreadExpiryOptions, "ttlMs" | "expireInterrupted">,
): SweepJob {
  const intervalMs = defaultSweepIntervalMs(subject, checkDurationMs("ttlMs", policy.ttlMs));
  const Expiry = subject === "threads" ? ThreadExpiry : RunExpiry;
  let hasWarned = false;
  return new SweepJob({
    store: zoneStores(saver)[0]!,
    // A sweep with other settings or zones does not replace this one, and a new TTL deletes nothing during its first interval.
    key: `sweep/${subject}-${hashJson([policy, [...(saver.zones?.keys() ?? [])]], hashDigits)}`,
    ports,
    intervalMs,
    subject: `expired ${subject}`,
    maySweepEarly: () => mayReadAllThreads(saver, location),
    async sweep(signal, progress) {
      const view = abortableSaver(withoutRefresh(saver), signal);
      if (!(await mayReadAllThreads(view, location))) {
        const text = `A residency rule excludes this worker, so it deletes no expired ${subject}; set the TTL on a worker in the store's zone`;
        if (!hasWarned) ports.logger.log("warn", text, { region: location.region });
        hasWarned = true;
        return;
      }
      // A position names a run or thread, which must not be stored in another zone.
      const options = { ...policy, ports, progress: saver.zones ? noProgress : progress };
      await sweepAndLog(new Expiry(view, options), subject, ports);
    },
  });
}

/** A sweep fetches the input, state and signals of any thread. Outside the store's zone, every thread's rule must allow that. */
async function mayReadAllThreads(saver: Saver, location: ProcessLocation): Promise<boolean> {
  for (const store of zoneStores(saver)) {
    if (await isInStoreZone(location, store)) continue;
    for await (const rule of eachDocument(store, "residency/", { strict: false }))
      if (!allowsRegion({ regions: readDocument(rule).regions as string[] }, location.region)) return false;
  }
  return true;
}
