/** Creates the jobs behind a worker's `--thread-ttl` and `--run-ttl`. They need only the store. */

import type { Ports } from "../../ports.ts";
import type { BackgroundJob } from "../../run/background-job.ts";
import { hashJson } from "../../run/request/metadata.ts";
import { findBlockingRule } from "../../run/residency/thread-rule-store.ts";
import { Zones, type ZoneTable } from "../../run/residency/zones.ts";
import { eachCatalogEntry, type Retention } from "../../run/versions/graph-version-catalog.ts";
import type { Saver } from "../../storage/checkpoint/saver.ts";
import { abortableSaver } from "../../storage/retention/expiry/abortable-saver.ts";
import {
  checkDurationMs,
  defaultSweepIntervalMs,
  type SweepSubject,
  sweepAndLog,
} from "../../storage/retention/expiry/periodic-sweep.ts";
import { RunExpiry } from "../../storage/retention/expiry/run-expiry.ts";
import { ThreadExpiry, type ThreadExpiryOptions } from "../../storage/retention/expiry/thread-expiry.ts";
import { fitRefreshInterval, withoutRefresh } from "../../storage/retention/expiry/ttl-refreshing-saver.ts";
import type { WorkerJobs } from "../background-jobs.ts";
import { isInStoreZone, type ProcessLocation } from "./is-in-store-zone.ts";
import { sweepEachZone } from "./sweep-job.ts";

interface RetentionOptions extends Retention {
  /** The graphs that the process lists. Any other expires by the TTLs that it was last served with, if those are longer. */
  readonly graphNames?: readonly string[];
  /** The worker's region. */
  readonly region?: string | undefined;
  readonly zones?: ZoneTable | undefined;
}

const hashDigits = 16;

/** @throws `InvalidArgument` if a TTL is not positive. */
export function createRetentionJobs(saver: Saver, ports: Ports, options: RetentionOptions): WorkerJobs {
  const { threadTtlMs, runTtlMs, expireInterrupted = false, region = "", zones, graphNames = [] } = options;
  const location = { region, zones: new Zones(zones) };
  if (threadTtlMs !== undefined) fitRefreshInterval(saver, checkDurationMs("ttlMs", threadTtlMs));
  return {
    threadRetention:
      threadTtlMs === undefined
        ? undefined
        : createJob(saver, ports, location, graphNames, "threads", { ttlMs: threadTtlMs, expireInterrupted }),
    runRetention:
      runTtlMs === undefined ? undefined : createJob(saver, ports, location, graphNames, "runs", { ttlMs: runTtlMs }),
  };
}

function createJob(
  saver: Saver,
  ports: Ports,
  location: ProcessLocation,
  graphNames: readonly string[],
  subject: SweepSubject,
  policy: Pick<ThreadExpiryOptions, "ttlMs" | "expireInterrupted">,
): BackgroundJob {
  const intervalMs = defaultSweepIntervalMs(subject, checkDurationMs("ttlMs", policy.ttlMs));
  const Expiry = subject === "threads" ? ThreadExpiry : RunExpiry;
  return sweepEachZone({ saver, ports }, (store) => {
    const mayReadAllThreads = createResidencyCheck(location, subject, ports);
    return {
      // A sweep with other settings does not replace this one, and a new TTL deletes nothing during its first interval.
      // The empty list once held a saver's zones, and keeps the keys that are already stored.
      key: `sweep/${subject}-${hashJson([policy, []], hashDigits)}`,
      intervalMs,
      subject: `expired ${subject}`,
      maySweepEarly: () => mayReadAllThreads(store),
      async sweep(signal, progress) {
        const view = abortableSaver(withoutRefresh(store), signal);
        if (!(await mayReadAllThreads(view))) return;
        const otherGraphs = new Map<string, Retention>();
        for await (const { name, current, retention } of eachCatalogEntry(view))
          if (name !== undefined && current && retention && !graphNames.includes(name))
            otherGraphs.set(name, retention);
        await sweepAndLog(new Expiry(view, { ...policy, ports, progress, otherGraphs }), subject, ports);
      },
    };
  });
}

/**
 * A sweep fetches the input, state and signals of any thread. Outside the store's zone, every thread's rule must allow that.
 * The check logs each distinct warning once.
 */
function createResidencyCheck(
  location: ProcessLocation,
  subject: SweepSubject,
  { logger }: Ports,
): (store: Saver) => Promise<boolean> {
  const { region } = location;
  const warned = new Set<string>();
  return async (store) => {
    if (await isInStoreZone(location, store)) return true;
    const rule = await findBlockingRule(store, region);
    if (!rule) return true;
    const { key, error } = rule;
    const fix =
      error?.code === "DataLoss"
        ? "Restore the record from a backup, check this worker's encryption keys"
        : "Upgrade agentmatic, add the record's encryption key";
    const text = error
      ? `Cannot read the residency rule ${key}, so this worker deletes no expired ${subject} in that store. ${fix}, or set the TTL on a worker in the store's zone`
      : `A residency rule excludes this worker, so it deletes no expired ${subject}; set the TTL on a worker in the store's zone`;
    if (!warned.has(text)) logger.log("warn", text, { region, ...(error && { document: key, error: error.message }) });
    warned.add(text);
    return false;
  };
}
