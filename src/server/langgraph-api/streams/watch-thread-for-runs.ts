/** Finds a thread's runs in order, whichever replica accepts them. */

import { sleep } from "../../../ports.ts";
import type { RunView } from "../../../run/api/runs-api.ts";
import { isTerminal } from "../../../run/run-record.ts";
import { orTimeout } from "../../../util/stream-keepalive.ts";
import type { ApiCall } from "../request/api-call-context.ts";
import { toStoredId } from "../request/zone-prefixed-ids.ts";
import type { ClientRun } from "../runs/client-runs.ts";
import { type FoundRun, listThreadRuns } from "../runs/find-runs.ts";
import { failureOf, isGraphRun } from "../runs/run-views.ts";
import { authorizeThread } from "../thread-records/thread-access.ts";

interface WatchOptions {
  readonly includes?: (run: RunView) => boolean;
  /** If the latest run has failed, the first batch also has the runs that start within this time. */
  readonly failureGraceMs?: number;
}

/** Where the stream of a run has ended. */
interface StreamEnd extends Pick<RunView, "status" | "checkpointId"> {
  readonly after: string | undefined;
}

type SeenRuns = Map<string, StreamEnd | undefined>;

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
  { includes = isGraphRun, failureGraceMs = 0 }: WatchOptions = {},
): AsyncGenerator<FoundRun[], void> {
  const threadId = toStoredId(call, id);
  const seen: SeenRuns = new Map();
  const readRuns = () => findNewRuns(call, threadId, seen, includes);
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

/** A run that continues after its stream has ended, as when an approval times out or an operator retries it, gets another stream. */
async function findNewRuns(
  call: ApiCall,
  threadId: string,
  seen: SeenRuns,
  includes: (run: RunView) => boolean,
): Promise<FoundRun[]> {
  const isFirst = seen.size === 0;
  const limit = isFirst ? maxReplayedRuns : overlapRuns;
  const found: FoundRun[] = [];
  let old = 0;
  // There is usually one new run, which must not cost a second page.
  for await (const run of listThreadRuns(call, threadId, limit + 1)) {
    if (!includes(run)) continue;
    const [isSeen, end] = [seen.has(run.runId), seen.get(run.runId)];
    if (!isSeen || (end && hasContinued(run, end))) {
      const onStreamed = ({ status, checkpointId }: RunView, after: string | undefined) =>
        void seen.set(run.runId, { status, ...(checkpointId && { checkpointId }), after });
      found.push({ ...run, ...(end?.after && { after: end.after }), onStreamed });
      seen.set(run.runId, undefined);
    }
    if ((isFirst ? isTerminal(run.status) : isSeen) && ++old === limit) break;
  }
  return found.reverse();
}

function hasContinued({ status, checkpointId, successor }: ClientRun, end: StreamEnd): boolean {
  return !successor && status !== "cancelled" && (status !== end.status || checkpointId !== end.checkpointId);
}
