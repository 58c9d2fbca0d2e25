/**
 * Enforces residency rules for LangGraph.js invocations that run in the application, where no coordinator checks them.
 */

import type { Ports } from "../../../src/ports.ts";
import { createRegionChecker } from "../../../src/run/residency/enforcement-points.ts";
import { correctDeclaredRegion } from "../../../src/run/residency/platform-location.ts";
import { ResidencyEnforcer } from "../../../src/run/residency/residency-enforcer.ts";
import { Zones } from "../../../src/run/residency/zones.ts";
import { installedMetrics } from "../../../src/run/telemetry/metrics/metrics-interface.ts";
import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { overrideMethods } from "../../../src/util/override-methods.ts";

/**
 * Wraps a saver so that reads and claims throw `ResidencyViolation` if the thread's rule excludes `region`. An empty
 * region is unknown, and satisfies no rule.
 */
export function withResidencyGuard(saver: Saver, declaredRegion: string, ports: Ports): Saver {
  const region = correctDeclaredRegion(declaredRegion);
  const enforcer = new ResidencyEnforcer({
    store: saver,
    ports,
    metrics: installedMetrics,
    zones: new Zones(),
    regionChecker: createRegionChecker(installedMetrics),
    region,
    processLabel: "this process",
  });
  return overrideMethods<Saver>(saver, {
    async get(threadId, ns, checkpointId) {
      await enforcer.checkThread(threadId);
      return await saver.get(threadId, ns, checkpointId);
    },
    async list(query) {
      await enforcer.checkThread(query.threadId);
      return await saver.list(query);
    },
    async commits(query) {
      await enforcer.checkThread(query.threadId);
      return await saver.commits(query);
    },
    async claim(request) {
      await enforcer.checkThread(request.threadId);
      return await saver.claim(request);
    },
  });
}
