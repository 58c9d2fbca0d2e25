/** Looks up runs, including those delayed by `after_seconds`, which are one-off schedules until they are due. */

import { AgentmaticError } from "../../../errors.ts";
import { sleep } from "../../../ports.ts";
import { scheduledRunId } from "../../../run/api/normalize-scheduled-run.ts";
import type { RunView, ScheduleHints, ScheduleView } from "../../../run/api/runs-api.ts";
import type { RunStatus } from "../../../run/run-record.ts";
import { isTerminal } from "../../../run/run-record.ts";
import type { ApiCall } from "../request/api-call-context.ts";
import { ignoreNotFound, notFound } from "../request/api-errors.ts";
import { addDueTime } from "../request/delayed-run-ids.ts";
import { scanPages } from "../request/paging.ts";
import { toPublicId, toStoredId } from "../request/zone-prefixed-ids.ts";
import { authorizeThread } from "../thread-records/thread-access.ts";
import { type ClientRun, isCurrentRequest, readClientRun, splitRun, splitRuns } from "./client-runs.ts";
import { detailsOf, isGraphRun, type RunSummary } from "./run-views.ts";

export interface FoundRun extends RunSummary, Pick<ClientRun, "resume" | "successor" | "checkpointId"> {
  /** Set while the run is delayed. */
  readonly schedule?: ScheduleView;
  /** The event ID at which its stream starts, if an earlier stream has ended at a pause that the run has since left by itself. */
  readonly after?: string;
  /** Receives the result with which a stream of this run has ended, and the event ID at which a further one would start. */
  readonly onStreamed?: (last: RunView, after: string | undefined) => void;
}

export interface RunAddress {
  readonly threadId?: string | undefined;
  readonly runId: string;
}

const minPollMs = 200;
const maxPollMs = 5_000;
const maxClockSkewMs = 60_000;

/** Throws `NotFound` unless the run is on the given thread and the user may perform `action` on that thread. */
export async function authorizeRun(
  call: ApiCall,
  { threadId, runId }: RunAddress,
  action = "read",
  value: object = {},
): Promise<FoundRun> {
  const run = await findRun(call, toStoredId(call, addDueTime(runId)));
  if (!run || (threadId !== undefined && toStoredId(call, threadId) !== run.threadId)) throw notFound("Run", runId);
  const thread = await authorizeThread(call, toPublicId(call, run.threadId), action, { ...value, run_id: runId }).catch(
    ignoreNotFound,
  );
  if (!thread) throw notFound("Run", runId);
  return run;
}

/** Yields the admitted runs of one thread or of all that have one of these statuses, newest first. Without a thread, none may have ended. */
export async function* listRuns(
  call: ApiCall,
  { threadId, statuses }: { threadId: string | undefined; statuses: readonly RunStatus[] },
): AsyncGenerator<ClientRun, void> {
  const includesEnded = threadId !== undefined && statuses.some(isTerminal);
  for await (const run of includesEnded ? listThreadRuns(call, threadId) : listUnfinishedRuns(call, threadId))
    if (statuses.includes(run.status) && isGraphRun(run)) yield run;
}

/** Yields all of a thread's admitted runs, including state updates, newest first. `limit` is the size of a page. */
export function listThreadRuns(call: ApiCall, threadId: string, limit?: number): AsyncGenerator<ClientRun, void> {
  return splitRuns(call, searchRecords(call, { threadId, ...(limit && { limit }) }), call.resumesOf(threadId).list());
}

/** Also yields the runs that have paused at a question. */
async function* listUnfinishedRuns(call: ApiCall, threadId: string | undefined): AsyncGenerator<ClientRun, void> {
  for await (const record of searchRecords(call, { threadId, statuses: ["queued", "running", "interrupted"] })) {
    for await (const run of splitRun(call, record)) {
      yield run;
      if (isCurrentRequest(run)) break;
    }
  }
}

function searchRecords(
  { data }: ApiCall,
  query: { threadId: string | undefined; statuses?: readonly RunStatus[]; limit?: number },
): AsyncGenerator<RunView, void> {
  return scanPages(async (after) => {
    const page = await data.searchRuns({ ...query, after });
    return [page.runs, page.next];
  });
}

export async function listDelayedRuns({ runs }: ApiCall, hints: ScheduleHints): Promise<FoundRun[]> {
  const schedules = await runs.schedules(undefined, { ...hints, omitInput: true });
  return schedules.filter(({ atMs, run }) => atMs !== undefined && run.threadId).map(toDelayedRun);
}

/** Lists the delayed runs that this API has accepted for one thread or for all, and that have yet to start. */
export async function listPendingDelayedRuns(call: ApiCall, threadId: string | undefined): Promise<FoundRun[]> {
  const delayed = await listDelayedRuns(call, { threadId });
  return delayed.filter(
    (run) => run.threadId === (threadId ?? run.threadId) && run.status === "queued" && detailsOf(run).assistantId,
  );
}

/** Returns the threads that a delayed run keeps busy, as in LangGraph. Without a `threadId`, it reads every schedule. */
export async function findDelayedThreads(call: ApiCall, threadId?: string): Promise<Set<string>> {
  const threadIds = new Set<string>();
  for (const delayed of await listPendingDelayedRuns(call, threadId)) {
    if (threadIds.has(delayed.threadId)) continue;
    // A short run can end before its schedule is deleted.
    const isDue = delayed.createdAtMs <= call.ports.clock.wallMs() + maxClockSkewMs;
    const admitted = isDue ? await readClientRun(call, delayed.runId) : undefined;
    if (!admitted || !isTerminal(admitted.status)) threadIds.add(delayed.threadId);
  }
  return threadIds;
}

export function toDelayedRun(schedule: ScheduleView): FoundRun {
  const { scheduleId, atMs = 0, problem, isCancelled, run } = schedule;
  return {
    runId: scheduledRunId(scheduleId, atMs),
    threadId: run.threadId!,
    graph: { name: run.graph },
    status: isCancelled ? "cancelled" : problem ? "failed" : "queued",
    createdAtMs: atMs,
    metadata: run.metadata ?? {},
    schedule,
  };
}

/** Resolves with true once a delayed run has been admitted or deleted, and with false if it was cancelled before that. */
export async function waitUntilAdmitted(call: ApiCall, run: FoundRun, signal: AbortSignal): Promise<boolean> {
  const { timers, clock } = call.ports;
  for (let { schedule } = run; schedule; schedule = (await findRun(call, run.runId))?.schedule) {
    if (schedule.isCancelled) return false;
    if (schedule.problem) throw new AgentmaticError("FailedPrecondition", schedule.problem);
    await sleep(timers, Math.min(maxPollMs, Math.max(minPollMs, schedule.nextMs - clock.wallMs())), signal);
  }
  return true;
}

async function findRun(call: ApiCall, runId: string): Promise<FoundRun | undefined> {
  // The schedule is read first, because it is deleted only after its run exists.
  const [, scheduleId] = /^(.+)@/.exec(runId) ?? [];
  const delayed = scheduleId
    ? (await listDelayedRuns(call, { scheduleId })).find((run) => run.runId === runId)
    : undefined;
  return (await readClientRun(call, runId)) ?? delayed;
}
