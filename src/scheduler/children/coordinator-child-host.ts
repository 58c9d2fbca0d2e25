/** Runs children through a coordinator's ordinary admission, queue and placement. */

import type { CoordinatorCore } from "../../cluster/coordinator/coordinator-core.ts";
import { resolveGraphVersion } from "../../cluster/coordinator/graph-versions/resolve-graph-version.ts";
import { AgentmaticError } from "../../errors.ts";
import { BackgroundReader } from "../../run/residency/background-reader.ts";
import { allowsRegion } from "../../run/residency/rule.ts";
import type { RunSpec } from "../../run/run-record.ts";
import type { BoundRequest } from "../../run/runner-interface.ts";
import type { ChildHost } from "../../storage/waits/children/child-host.ts";
import { refuseWaitingThread } from "../../storage/waits/refuse-waiting-thread.ts";
import { reopenChild } from "./reopen-child.ts";

/** The most queued children per queue key. The others wait in their logs, which leaves the queue to other callers. */
const maxQueuedChildren = 256;
/** The share of a smaller queue that they may take. */
const queueShare = 0.25;

/** `accept` starts a run and buffers its events. */
export function createChildHost(
  coordinator: CoordinatorCore,
  accept: (request: BoundRequest) => Promise<unknown>,
): ChildHost {
  const { saver, ports, enforcer } = coordinator;
  const reader = new BackgroundReader(saver, enforcer);
  const start = async (request: BoundRequest) => {
    const openSaver = async () => ((await reader.mayReadThread(request.threadId)) ? saver : undefined);
    if (request.submittedBy) await refuseWaitingThread(request, ports, openSaver);
    if (!request.streams || request.submittedBy) return (await coordinator.start(request)).runId;
    await accept({ ...request, events: [...request.streams, "updates"], earlyUpdates: true });
    return undefined;
  };
  return {
    saver,
    ports,
    firesTimers: true,
    isInRegion: async (threadId) => !enforcer.canBeExcluded(threadId) || (await reader.mayReadThread(threadId)),
    async mustLeaveToRegion(threadId, readRules) {
      const rules = enforcer.canBeExcluded(threadId) ? await readRules() : [];
      if (rules.every((rule) => enforcer.isInside(rule))) return false;
      const storeRegion = await enforcer.storeRegion(threadId);
      return rules.every((rule) => allowsRegion(rule, storeRegion));
    },
    async resolveGraph(name, threadId, preferredVersion) {
      await coordinator.connect();
      const graph = await resolveGraphVersion(coordinator, name, threadId, preferredVersion);
      const residency = await enforcer.graphRule(threadId, name, graph.version);
      return residency ? { ...graph, residency } : graph;
    },
    capacity(queueKey, inFlight) {
      const { waiting, limit } = coordinator.queueUsage(queueKey);
      // The key's other queued runs, perhaps for a pool that is down, must not keep these children out.
      return Math.min(maxQueuedChildren, Math.ceil(limit * queueShare)) - Math.min(waiting, inFlight);
    },
    checkPlaceable: (spec) => coordinator.checkPlaceable(spec),
    // A failover can lose the run between its admission and its move into a line (P32).
    start: (request) =>
      start(request).catch((thrown: unknown) =>
        AgentmaticError.is(thrown, "NotFound") ? start(request) : Promise.reject(thrown),
      ),
    async storeRefused(request, refusal) {
      (await coordinator.start({ ...request, refusal })).end.catch(() => undefined);
    },
    // The recovery sweeper and the wake-up job do this for all runs.
    recover: async () => undefined,
    async retry(failed, request) {
      const bind = async (requested: RunSpec) => {
        const rules = [...(request.within ?? []), ...enforcer.localRules(request.graph.name)];
        const graphRule = await enforcer.graphRule(request.threadId, request.graph.name, request.graph.version);
        return await enforcer.bind(requested, [...rules, ...(graphRule ? [graphRule] : [])], (spec) =>
          coordinator.checkPlaceable(spec),
        );
      };
      const reopened = await reopenChild(coordinator, failed, request, coordinator.id, bind);
      if (reopened) await coordinator.begin(reopened);
    },
    cancel: (run) => coordinator.cancel(run.spec.runId),
  };
}
