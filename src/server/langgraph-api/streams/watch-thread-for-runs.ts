/** Finds a thread's runs in order, whichever replica accepts them. */

import { sleep } from "../../../ports.ts";
import type { RunView } from "../../../run/api/runs-api.ts";
import { isTerminal } from "../../../run/run-record.ts";
import { orTimeout } from "../../../util/stream-keepalive.ts";
import type { ApiCall } from "../request/api-call-context.ts";
import { ignoreNotFound } from "../request/api-errors.ts";
import { toStoredId } from "../request/zone-prefixed-ids.ts";
import { type FoundRun, listRunRecords } from "../runs/find-runs.ts";
import { clientRunId, withLatestStatus } from "../runs/follow-run.ts";
import { failureOf } from "../runs/run-views.ts";
import { authorizeThread } from "../thread-records/thread-access.ts";

interface WatchOptions {
  readonly includes?: (run: RunView) => boolean;
  /** If the latest run has failed, the first batch also has the runs that start within this time. */
  readonly failureGraceMs?: number;
}

const reauthorizeMs = 2_000;
/** The most finished runs that a new subscriber gets. Each one repeats the thread's state several times. */
const maxReplayedRuns = 10;
/** How many already seen runs a poll reads past. Replicas' clocks differ, so a new run may not be listed first. */
const overlapRuns = 3;

/**
 * Yields the recent runs, possibly none, and then each batch of new ones, oldest first. The thread need not exist yet.
 *
 * @throws `NotFound` if the user may not read a new run.
 */
export async function* watchThreadForRuns(
  call: ApiCall,
  id: string,
  signal: AbortSignal,
  { includes, failureGraceMs = 0 }: WatchOptions = {},
): AsyncGenerator<FoundRun[], void> {
  const threadId = toStoredId(call, id);
  const seen = new Set<string>();
  const streamedUntilMs = new Map<string, number>();
  const readRuns = async () => toClientRuns(call, await findNewRuns(call, threadId, seen, includes), streamedUntilMs);
  let hasChanged = true;
  let woken = Promise.withResolvers<void>();
  const wake = () => {
    hasChanged = true;
    woken.resolve();
  };
  const unsubscribe = call.notifier.subscribe(threadId, wake);
  signal.addEventListener("abort", wake, { once: true });
  try {
    for (let isFirst = true; !signal.aborted; isFirst = false) {
      hasChanged = false;
      const runs = await readRuns();
      if (isFirst && failureGraceMs > 0 && runs.slice(-1).some(failureOf)) {
        await sleep(call.ports.timers, failureGraceMs);
        runs.push(...(await readRuns()));
      }
      if (runs.length > 0 || isFirst) {
        // Checked after the listing, because another user may have created the thread since the last poll.
        if (runs.length > 0) await authorizeThread({ ...call, auth: await call.auth.refresh() }, id);
        yield runs;
      }
      do {
        woken = Promise.withResolvers();
        if (!hasChanged)
          await (call.reauthorize ? orTimeout(woken.promise, call.ports.timers, reauthorizeMs) : woken.promise);
        await call.reauthorize?.();
      } while (!hasChanged);
    }
  } finally {
    unsubscribe();
    signal.removeEventListener("abort", wake);
  }
}

async function findNewRuns(
  call: ApiCall,
  threadId: string,
  seen: Set<string>,
  includes: ((run: RunView) => boolean) | undefined,
): Promise<RunView[]> {
  const isFirst = seen.size === 0;
  const limit = isFirst ? maxReplayedRuns : overlapRuns;
  const found: RunView[] = [];
  let old = 0;
  // There is usually one new run, which must not cost a second page.
  for await (const run of listRunRecords(call, { threadId, limit: limit + 1 }, includes)) {
    const isSeen = seen.has(run.runId);
    if (!isSeen) found.push(run);
    seen.add(run.runId);
    if ((isFirst ? isTerminal(run.status) : isSeen) && ++old === limit) break;
  }
  return found.reverse();
}

/**
 * Leaves out the wake runs that the stream of their first run covers. One that starts after that stream has ended, as when
 * an approval times out, gets a stream of its own.
 */
async function toClientRuns(
  call: ApiCall,
  records: readonly RunView[],
  streamedUntilMs: Map<string, number>,
): Promise<FoundRun[]> {
  const runs = new Map<string, FoundRun>();
  for (const record of records) {
    const id = clientRunId(record);
    const untilMs = streamedUntilMs.get(id);
    if (runs.has(id) || record.createdAtMs <= (untilMs ?? -1)) continue;
    const first = untilMs === undefined && id !== record.runId && (await call.runs.get(id).catch(ignoreNotFound));
    const onStreamed = ({ createdAtMs }: RunView) => void streamedUntilMs.set(id, createdAtMs);
    onStreamed(record);
    runs.set(id, { ...(await withLatestStatus(call, first || record)), onStreamed });
  }
  return [...runs.values()];
}
