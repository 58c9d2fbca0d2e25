/** Decides when a parent wakes. Each wake replays its waiting tasks, so it must not happen once per child. */
import type { Ports } from "../../../ports.ts";
import type { ZonedDocuments } from "../../../run/store/document-index.ts";
import type { WaitInterrupt } from "../pending-waits.ts";
import { ChildLog } from "./child-log.ts";
import type { Child } from "./child-log-state.ts";

/** Results and questions wait at least this long for those of their siblings. */
const minDelayMs = 1_000;
/** Many times the cost of replaying one call, so that early wakes take a small share of the time. */
const delayPerChildMs = 2;
const minRecheckMs = 300_000;

/** Returns when the waits should end, given what the children have done so far. Infinity means that nothing has changed. */
export async function readChildWaitDueMs(
  store: ZonedDocuments,
  threadId: string,
  waits: readonly WaitInterrupt[],
  ports: Ports,
): Promise<number> {
  const lists = waits.flatMap(({ wait }) => wait.children ?? []);
  if (lists.length === 0) return Number.POSITIVE_INFINITY;
  const awaited: Child[] = [];
  let [failuresInLogs, sinceMs, askedMs] = [0, 0, Number.POSITIVE_INFINITY];
  let hasPartialResults = false;
  for (const [runId, ofParent] of Map.groupBy(lists, ({ parentRunId }) => parentRunId)) {
    const { state } = await ChildLog.open(store, { threadId, runId }, ports);
    failuresInLogs += state.counts.failed + state.counts.cancelled;
    for (const { indexes, position, atMs, callCount = 0 } of ofParent) {
      if (state.lastContinuedPosition > position) return 0;
      // A failover has lost a call. The parent repeats it, or fails.
      if (state.callCount < callCount) return 0;
      sinceMs = Math.max(sinceMs, atMs);
      for (const index of indexes) {
        const child = state.children[index];
        if (!child) return 0;
        awaited.push(child);
        hasPartialResults ||= child.questions.length === 0 && child.startPosition < state.lastEndPosition;
        if (child.asked && child.asked.position > position) askedMs = Math.min(askedMs, child.asked.atMs);
      }
    }
  }
  const ended = awaited.filter(({ end }) => end);
  const lastStartMs = awaited.reduce((latest, { start }) => Math.max(latest, start.atMs), 0);
  // The results so far may have started untracked work, in a process that died before it could report that.
  if (ended.length === 0 && !Number.isFinite(askedMs))
    return hasPartialResults ? sinceMs + Math.max(minRecheckMs, 8 * (sinceMs - lastStartMs)) : Number.POSITIVE_INFINITY;
  if (awaited.every(({ end, questions }) => end || questions.length > 0)) return 0;
  // `Promise.all` fails at the first error, and `Promise.allSettled` replays only when the errors have doubled.
  const failures = ended.filter(({ end }) => end!.status !== "succeeded").length;
  if (failures > 0 && 2 * failures > failuresInLogs) return 0;
  const delayMs = minDelayMs + delayPerChildMs * awaited.length;
  if (ended.length === 0) return askedMs + delayMs;
  // Some results may be enough to continue. The delay doubles for as long as waking starts no new child.
  return Math.min(askedMs + delayMs, sinceMs + Math.max(delayMs, sinceMs - lastStartMs));
}
