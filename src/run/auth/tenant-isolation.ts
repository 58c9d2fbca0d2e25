/**
 * Serves the runs API to a tenant's token. The IDs that the token chooses are stored with the tenant's name as a prefix, so they cannot
 * collide with another tenant's. It also reaches what a backend has submitted for the tenant under IDs without that prefix.
 */

import { AgentmaticError } from "../../errors.ts";
import type { Ids } from "../../ports.ts";
import { confineToTenant } from "../api/confine-to-tenant.ts";
import { type Call, type CallRequest, mapRunViews, type ResultMappers, withMiddleware } from "../api/middleware.ts";
import type { IdField } from "../api/operations.ts";
import { withRetryKey } from "../api/repair/retry-keys.ts";
import type { RunLine } from "../api/run-response-types.ts";
import type { RunsApi, RunView, RunWait, ScheduleView, ThreadState } from "../api/runs-api.ts";
import type { ThreadView } from "../api/thread-search-and-store-api.ts";
import { isChildThread } from "../child-ids.ts";
import { annotateForkError, mapErrorRunId, mapErrorThreadId } from "../errors/idempotent-retry-advice.ts";
import { checkId, withoutZone, zoned, zoneOf } from "../ids.ts";
import { checkTenant } from "../owner.ts";
import { attributeRequest } from "./attribute-request.ts";
import { hideUnusedGraphs } from "./hide-unused-graphs.ts";

const separator = "/";

/** Returns the stored ID of the run or thread that a tenant's token means by `id`. */
export type FindStoredId = (tenant: string, kind: "runId" | "threadId", id: string) => Promise<string>;

/** @param findStoredId Needs the store. Without it, the token sees only the IDs that have its prefix. */
export function scopeRunsToTenant(runs: RunsApi, tenant: string, ids: Ids, findStoredId?: FindStoredId): RunsApi {
  checkTenant("tenant", tenant);
  const namespace = new TenantNamespace(tenant);
  const toStoredId = async (field: IdField, id: string) =>
    findStoredId && field !== "scheduleId"
      ? await findStoredId(tenant, field === "runId" ? field : "threadId", id)
      : namespace.toStoredId(id);
  const confined = confineToTenant(runs, tenant);
  return withMiddleware(confined, {
    async request(call) {
      if (call.operation.tenancy === "denied")
        throw new AgentmaticError(
          "PermissionDenied",
          `Tenants cannot call ${call.name}(). Use credentials without a tenant.`,
        );
      const request = { ...withNewIds(call, namespace, ids), ...(await findStoredIds(call, toStoredId)) };
      if (call.name === "schedules") return { ...request, tenant };
      if ((call.name === "list" || call.name === "threads") && request.after)
        return { ...request, after: namespace.toStoredId(request.after) };
      return withOwner(call, request, tenant);
    },
    results: {
      ...tenantResults(namespace, findStoredId ? () => true : namespace.has),
      graphs: (graphs) => hideUnusedGraphs(confined, tenant, graphs),
      permissions: (granted) => ({ ...granted, tenant }),
    },
    error(thrown, { request: { newThreadId } }) {
      const advised = newThreadId ? annotateForkError(thrown, namespace.toTenantId(newThreadId)) : thrown;
      return mapErrorThreadId(mapErrorRunId(advised, namespace.toTenantId), namespace.toTenantId);
    },
  });
}

/** An ID that the service generated would have no prefix. */
function withNewIds(call: Call, { toStoredId }: TenantNamespace, ids: Ids): CallRequest {
  const { operation } = call;
  if (operation.content === "run" && call.request.threadId !== undefined) checkId("threadId", call.request.threadId);
  const field = operation.ids.find((each) => each === operation.retry);
  if (!field) return call.request;
  const request = withRetryKey(call, ids);
  return { ...request, [field]: toStoredId(request[field]!) };
}

/** Returns the request's fields that have IDs, in their stored form. */
async function findStoredIds(
  { operation, request }: Call,
  toStoredId: (field: IdField, id: string) => Promise<string>,
): Promise<CallRequest> {
  const given = operation.ids.filter((field) => request[field] !== undefined);
  const entries = await Promise.all(given.map(async (field) => [field, await toStoredId(field, request[field]!)]));
  const { run } = request;
  if (run?.threadId === undefined) return Object.fromEntries(entries);
  return { ...Object.fromEntries(entries), run: { ...run, threadId: await toStoredId("threadId", run.threadId) } };
}

function withOwner({ operation }: Call, request: CallRequest, tenant: string): CallRequest {
  switch (operation.content) {
    case "run":
      return attributeRequest({ tenant }, request);
    case "schedule":
      return { ...request, run: attributeRequest({ tenant }, request.run!) };
    case "record":
      // Only runs have a queue key.
      return { ...request, context: attributeRequest({ tenant }, request).context! };
    case "json":
    case "none":
      return request;
  }
}

/** @param isReachable Whether the token can address an ID that the service has listed for its tenant. */
function tenantResults(
  { has, toTenantId, run, thread, schedule }: TenantNamespace,
  isReachable: (id: string) => boolean,
): Omit<ResultMappers, "graphs" | "permissions"> {
  const ownRuns = (runs: readonly RunView[]) => runs.filter(({ runId }) => isReachable(runId)).map(run);
  const state = (stored: ThreadState): ThreadState => ({
    ...stored,
    threadId: toTenantId(stored.threadId),
    runId: toTenantId(stored.runId),
    ...(stored.originalRunId && { originalRunId: toTenantId(stored.originalRunId) }),
  });
  return {
    ...mapRunViews(run),
    // A cursor past the tenant's last run would reveal another tenant's ID.
    runList: ({ runs, next = "" }) => ({ runs: ownRuns(runs), ...(has(next) && { next: toTenantId(next) }) }),
    runMatches: (page) => ({ ...page, runs: ownRuns(page.runs) }),
    state,
    history: (states) => states.map(state),
    checkpoint: ({ threadId, checkpointId }) => ({ threadId: toTenantId(threadId), checkpointId }),
    thread,
    threadIds: (threadIds) => threadIds.filter(isReachable).map(toTenantId),
    threadMatches: (page) => ({
      ...page,
      threads: page.threads.filter(({ threadId }) => isReachable(threadId)).map(thread),
    }),
    schedule,
    schedules: (all) => all.filter(({ scheduleId }) => has(scheduleId)).map(schedule),
    // Worker names are often host names, and tenants cannot list workers.
    timeline: (timeline) => ({
      ...timeline,
      steps: timeline.steps.map((step) => ({ ...step, attempt: step.attempt && { ...step.attempt, workerName: "" } })),
    }),
    children: (page) => ({
      ...page,
      children: page.children.map(({ workerName: _name, ...child }) => ({
        ...child,
        runId: toTenantId(child.runId),
        run: child.run && run(child.run),
      })),
    }),
    stats: (stats) => ({
      ...stats,
      workflows: stats.workflows.map(({ oldestQueued, ...workflow }) => ({
        ...workflow,
        ...(oldestQueued && { oldestQueued: { ...oldestQueued, runId: toTenantId(oldestQueued.runId) } }),
      })),
      failures: stats.failures.map((group) => ({ ...group, runId: toTenantId(group.runId) })),
      lines: stats.lines.map((line) => ({ ...line, holders: line.holders.map(toTenantId) })),
    }),
    fleet: () => ({ coordinatorId: "", workers: [], problems: [], queueDepth: 0 }),
    items: "keep",
    modelCall: "keep",
    tasks: "keep",
    log: "keep",
    retryPreview: "keep",
    repairPreview: "keep",
    receipt: "keep",
    nothing: "keep",
  };
}

/** Translates between the IDs that a tenant uses and the prefixed IDs in the store. */
export class TenantNamespace {
  readonly #prefix: string;

  constructor(tenant: string) {
    this.#prefix = `${tenant}${separator}`;
  }

  readonly toStoredId = (id: string): string => {
    // An empty or non-string ID is passed on so that validation rejects it.
    if (typeof id !== "string" || id === "") return id;
    if (this.#isHandleId(id)) return id;
    const zone = zoneOf(id);
    return zoned(zone, `${this.#prefix}${withoutZone(id)}`);
  };

  readonly has = (id: string): boolean => withoutZone(id).startsWith(this.#prefix);

  readonly toTenantId = (id: string): string => {
    if (!this.has(id)) return id;
    const own = zoned(zoneOf(id), withoutZone(id).slice(this.#prefix.length));
    return this.#isHandleId(own) ? id : own;
  };

  /** A child's handle reaches the tenant inside a graph's state, with the stored ID. */
  #isHandleId(id: string): boolean {
    return this.has(id) && isChildThread(id);
  }

  readonly run = (view: RunView): RunView => ({
    ...view,
    runId: this.toTenantId(view.runId),
    ...(view.parentRunId === undefined ? {} : { parentRunId: this.toTenantId(view.parentRunId) }),
    ...(view.replacedBy === undefined ? {} : { replacedBy: this.toTenantId(view.replacedBy) }),
    ...(view.submittedBy === undefined ? {} : { submittedBy: this.toTenantId(view.submittedBy) }),
    threadId: this.toTenantId(view.threadId),
    ...(view.waiting && { waiting: this.#withOwnBlockers(view.waiting) }),
  });

  /** A workflow's `concurrency` is shared with other tenants. */
  #withOwnBlockers({ blockedBy = [], line, ...waiting }: RunWait): RunWait {
    const own = blockedBy.filter(({ runId }) => this.has(runId));
    const renamed = own.map((run) => ({ ...run, runId: this.toTenantId(run.runId) }));
    return {
      ...waiting,
      ...(own.length > 0 && { blockedBy: renamed }),
      ...(line && { line: this.#withOwnRunAhead(line) }),
    };
  }

  #withOwnRunAhead({ runAhead, ...line }: RunLine): RunLine {
    return runAhead !== undefined && this.has(runAhead) ? { ...line, runAhead: this.toTenantId(runAhead) } : line;
  }

  readonly thread = ({ lastRunId, ...view }: ThreadView): ThreadView => ({
    ...view,
    threadId: this.toTenantId(view.threadId),
    ...(lastRunId === undefined ? {} : { lastRunId: this.toTenantId(lastRunId) }),
  });

  readonly schedule = ({ run, lastRunId, ...view }: ScheduleView): ScheduleView => ({
    ...view,
    scheduleId: this.toTenantId(view.scheduleId),
    run: run.threadId === undefined ? run : { ...run, threadId: this.toTenantId(run.threadId) },
    ...(lastRunId === undefined ? {} : { lastRunId: this.toTenantId(lastRunId) }),
  });
}
