/**
 * Isolates tenants. Stored IDs are prefixed with the tenant's name, so a tenant cannot address another tenant's runs,
 * threads or schedules.
 */

import { AgentmaticError } from "../errors.ts";
import type { Ids } from "../ports.ts";
import { dataApiOf, interceptDataCalls } from "../run/api/intercept-data-api-calls.ts";
import { moveRun } from "../run/api/move-run-to-version.ts";
import type {
  JoinFrame,
  NewRunOptions,
  RunResult,
  RunsApi,
  RunView,
  ScheduleRequest,
  ScheduleView,
  ThreadState,
} from "../run/api/runs-api.ts";
import type { DataApi, ThreadView } from "../run/api/thread-search-and-store-api.ts";
import { annotateForkError, mapErrorRunId } from "../run/errors/idempotent-retry-advice.ts";
import { checkId, newRunId, newThreadIdInSameZone, withoutZone, zoned, zoneOf } from "../run/ids.ts";
import { checkTenant, ownerInTenant } from "../run/owner.ts";
import type { CallerContext } from "../run/request/normalize-run-context.ts";

const separator = "/";
const defaultThreadLimit = 100;

/** Checks whether a stored (prefixed) ID belongs to the tenant. */
export function belongsToTenant(tenant: string, id: string): boolean {
  return withoutZone(id).startsWith(`${tenant}${separator}`);
}

export function scopeRunsToTenant(runs: RunsApi, tenant: string, ids: Ids): RunsApi {
  checkTenant("tenant", tenant);
  const namespace = new TenantNamespace(tenant);
  const { toStoredId, run, toTenantId, rethrow } = namespace;
  const options = <Options extends NewRunOptions & { readonly threadId?: string }>(request: Options): Options => {
    if (request.threadId !== undefined) checkId("threadId", request.threadId);
    return {
      ...request,
      runId: toStoredId(request.runId ?? newRunId(ids, request.threadId)),
      key: tenant,
      context: { ...request.context, ...ownerInTenant(tenant, request.context) } satisfies CallerContext,
    };
  };
  const result = ({ run: ended, ...others }: RunResult): RunResult => ({ ...others, run: run(ended) });
  const state = (stored: ThreadState): ThreadState => ({
    ...stored,
    threadId: toTenantId(stored.threadId),
    runId: toTenantId(stored.runId),
  });
  const scopeThread = <Request extends { readonly threadId: string }>(request: Request): Request => ({
    ...request,
    threadId: toStoredId(request.threadId),
  });
  const scopeSchedule = ({ run: scheduledRun, ...schedule }: ScheduleRequest): ScheduleRequest => ({
    ...schedule,
    scheduleId: toStoredId(schedule.scheduleId),
    run: {
      ...scheduledRun,
      key: tenant,
      context: { ...scheduledRun.context, ...ownerInTenant(tenant, scheduledRun.context) },
      ...(scheduledRun.threadId === undefined ? {} : { threadId: toStoredId(scheduledRun.threadId) }),
    },
  });
  /** Returns a cursor just before the tenant's first ID. A store's IDs share one zone and are listed in order. */
  const startCursor = async (signal?: AbortSignal) => {
    const [first = ""] = await runs.threads({ limit: 1 }, signal);
    return zoned(zoneOf(first), `${tenant}${separator}`);
  };
  return {
    ...scopeDataToTenant(dataApiOf(runs), tenant, ids),
    submit: async (request, signal) => {
      const { threadId } = request;
      const scoped = { ...options(request), ...(threadId === undefined ? {} : { threadId: toStoredId(threadId) }) };
      return run(await runs.submit(scoped, signal).catch(rethrow));
    },
    wait: async (runId, readOptions, signal) => result(await runs.wait(toStoredId(runId), readOptions, signal)),
    async *join(runId, readOptions, signal): AsyncGenerator<JoinFrame, void> {
      for await (const frame of runs.join(toStoredId(runId), readOptions, signal)) {
        yield frame.type === "end" ? { type: "end", ...result(frame) } : frame;
      }
    },
    get: async (runId, signal) => run(await runs.get(toStoredId(runId), signal)),
    list: async (request = {}, signal) => {
      const { threadId, after, ...others } = request;
      const from = after === undefined ? await startCursor(signal) : toStoredId(after);
      const within = { after: from, ...(threadId === undefined ? {} : { threadId: toStoredId(threadId) }) };
      const page = await runs.list({ ...others, ...within, caller: tenant }, signal);
      const { next } = page;
      const scoped = page.runs.filter(({ runId }) => namespace.has(runId)).map(run);
      // A cursor past the tenant's last run would reveal another tenant's ID.
      return next !== undefined && namespace.has(next) ? { runs: scoped, next: toTenantId(next) } : { runs: scoped };
    },
    cancel: async (runId, signal) => run(await runs.cancel(toStoredId(runId), signal)),
    move: async (runId, options, signal) => run(await moveRun(runs, toStoredId(runId), options, signal).catch(rethrow)),
    retry: async (runId, signal) => run(await runs.retry(toStoredId(runId), signal).catch(rethrow)),
    resume: async (request, signal) => run(await runs.resume(scopeThread(options(request)), signal).catch(rethrow)),
    getState: async (request, signal) => state(await runs.getState(scopeThread(request), signal)),
    getHistory: async (request, signal) => (await runs.getHistory(scopeThread(request), signal)).map(state),
    updateState: async (request, signal) => {
      const { threadId, checkpointId } = await runs.updateState(scopeThread(options(request)), signal).catch(rethrow);
      return { threadId: toTenantId(threadId), checkpointId };
    },
    fork: async (request, signal) => {
      const newThreadId = request.newThreadId ?? newThreadIdInSameZone(ids, request.threadId);
      const { threadId, checkpointId } = await runs
        .fork({ ...scopeThread(request), newThreadId: toStoredId(newThreadId) }, signal)
        .catch((thrown: unknown) => rethrow(annotateForkError(thrown, newThreadId)));
      return { threadId: toTenantId(threadId), checkpointId };
    },
    threads: async ({ after, limit = defaultThreadLimit } = {}, signal) => {
      const from = after === undefined ? await startCursor(signal) : toStoredId(after);
      return (await runs.threads({ after: from, limit }, signal)).filter(namespace.has).map(toTenantId);
    },
    workers: async () => {
      throw new AgentmaticError("PermissionDenied", "Tenants cannot list workers. Use credentials without a tenant.");
    },
    putSchedule: async (request, signal) => namespace.schedule(await runs.putSchedule(scopeSchedule(request), signal)),
    deleteSchedule: (scheduleId, signal) => runs.deleteSchedule(toStoredId(scheduleId), signal),
    schedules: async (signal) => {
      const all = await runs.schedules(signal);
      return all.filter(({ scheduleId }) => namespace.has(scheduleId)).map(namespace.schedule);
    },
  };
}

function scopeDataToTenant(data: DataApi, tenant: string, ids: Ids): DataApi {
  const { toStoredId, has, run, thread } = new TenantNamespace(tenant);
  const scoped = interceptDataCalls(({ request, forward }) => {
    const { threadId } = request;
    // An ID of another type is passed on so that validation rejects it.
    return forward(data, {
      ...request,
      tenant,
      threadId: typeof threadId === "string" ? toStoredId(threadId) : threadId,
    });
  });
  return {
    ...scoped,
    async searchRuns(request, signal) {
      const page = await scoped.searchRuns(request, signal);
      return { ...page, runs: page.runs.filter(({ runId }) => has(runId)).map(run) };
    },
    async searchThreads(request, signal) {
      const page = await scoped.searchThreads(request, signal);
      return { ...page, threads: page.threads.map(thread) };
    },
    createThread: async ({ threadId = ids.next(), context, ...request } = {}, signal) =>
      thread(
        await scoped.createThread(
          { ...request, threadId, context: { ...context, ...ownerInTenant(tenant, context) } },
          signal,
        ),
      ),
    async getTimeline(request, signal) {
      const timeline = await data.getTimeline({ ...request, runId: toStoredId(request.runId) }, signal);
      // Worker names are often host names, and tenants cannot list workers.
      const steps = timeline.steps.map((step) => ({
        ...step,
        attempt: step.attempt && { ...step.attempt, workerName: "" },
      }));
      return { ...timeline, steps };
    },
    getThread: async (request, signal) => thread(await scoped.getThread(request, signal)),
    patchThread: async (request, signal) => thread(await scoped.patchThread(request, signal)),
    putItem: (request, signal) =>
      scoped.putItem(
        { ...request, context: { ...request.context, ...ownerInTenant(tenant, request.context) } },
        signal,
      ),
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
    const zone = zoneOf(id);
    return zoned(zone, `${this.#prefix}${withoutZone(id)}`);
  };

  readonly has = (id: string): boolean => withoutZone(id).startsWith(this.#prefix);

  readonly toTenantId = (id: string): string => {
    const zone = zoneOf(id);
    return this.has(id) ? zoned(zone, withoutZone(id).slice(this.#prefix.length)) : id;
  };

  /** Rethrows an error after removing the tenant prefix from the run ID that it offers for retries. */
  readonly rethrow = (thrown: unknown): never => {
    throw mapErrorRunId(thrown, (runId) => this.toTenantId(runId));
  };

  readonly run = (view: RunView): RunView => ({
    ...view,
    runId: this.toTenantId(view.runId),
    ...(view.nextRunId === undefined ? {} : { nextRunId: this.toTenantId(view.nextRunId) }),
    threadId: this.toTenantId(view.threadId),
  });

  readonly thread = ({ lastRunId, ...view }: ThreadView): ThreadView => ({
    ...view,
    threadId: this.toTenantId(view.threadId),
    ...(lastRunId !== undefined && this.has(lastRunId) ? { lastRunId: this.toTenantId(lastRunId) } : {}),
  });

  readonly schedule = ({ run, lastRunId, ...view }: ScheduleView): ScheduleView => ({
    ...view,
    scheduleId: this.toTenantId(view.scheduleId),
    run: run.threadId === undefined ? run : { ...run, threadId: this.toTenantId(run.threadId) },
    ...(lastRunId === undefined ? {} : { lastRunId: this.toTenantId(lastRunId) }),
  });
}
