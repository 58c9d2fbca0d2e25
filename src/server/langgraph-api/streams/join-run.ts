import type { JoinFrame, JoinOptions } from "../../../run/api/runs-api.ts";
import { cursorBefore, readCursor } from "../../../storage/feed/cursor.ts";
import type { ApiCall } from "../request/api-call-context.ts";
import { ignoreNotFound } from "../request/api-errors.ts";
import { isCurrentRequest, recordIdOf } from "../runs/client-runs.ts";
import { type FoundRun, waitUntilAdmitted } from "../runs/find-runs.ts";
import { detailsOf } from "../runs/run-views.ts";
import {
  firstStop,
  isOwnResult,
  onlyWaits,
  readPastResult,
  refresh,
  refreshAfter,
  toOwnResult,
  waitForTurn,
} from "../runs/wait-for-run.ts";

/** The fields of the events that repeat a resumed checkpoint. `seq` is 1, so that they precede the run's own commits. */
const earlierCommit = {
  type: "event",
  id: "",
  attempt: 1,
  seq: 1,
  ns: "",
  node: "",
  taskId: "",
  correlationId: "",
} as const;

/** Yields a run's frames. As in LangGraph, a resumed hosted run first repeats the checkpoint that it continues from. */
export async function* joinRun(
  call: ApiCall,
  run: FoundRun,
  options: JoinOptions,
  signal: AbortSignal,
): AsyncGenerator<JoinFrame, void> {
  if (!(await waitUntilAdmitted(call, run, signal))) return;
  const prelude = (options.after ?? run.after) === undefined ? await readResumedCheckpoint(call, run) : [];
  for await (const frame of streamRequest(call, run, options, signal)) {
    if (prelude.length > 0) yield* prelude.splice(0);
    yield frame;
  }
}

/** Yields the part of a run's stream that belongs to one request. */
async function* streamRequest(
  call: ApiCall,
  found: FoundRun,
  options: JoinOptions,
  signal: AbortSignal,
): AsyncGenerator<JoinFrame, void> {
  let run = await waitForTurn(call, found, options, signal);
  const { attempt: firstAttempt = 1, afterSeq = 0 } = run.resume?.start ?? {};
  // A client that has received only the stream's metadata sends a position before the request's first commit.
  const isWithin = options.after !== undefined && (readCursor("after", options.after).position?.seq ?? 0) >= afterSeq;
  let after = isWithin ? options.after : (found.after ?? (run.resume && cursorBefore(firstAttempt, afterSeq)));
  let wakeUp = firstAttempt;
  // Only another wake-up can have begun the next request.
  const isStillCurrent = async (eventId: string) => {
    const { attempt = 1 } = readCursor("id", eventId);
    if (attempt > wakeUp) [wakeUp, run] = [attempt, await refresh(call, run)];
    return isCurrentRequest(run);
  };
  for (let until = firstStop(run); isCurrentRequest(run); until = "question") {
    for await (const frame of call.runs.join(recordIdOf(run), { ...options, ...(after && { after }), until }, signal)) {
      if (frame.type === "event") {
        if (frame.id && !(await isStillCurrent(frame.id))) break;
        after = frame.id || after;
        yield frame;
        continue;
      }
      run = await refreshAfter(call, run, frame);
      if (!isOwnResult(run, frame) || (until === "pause" && onlyWaits(frame))) continue;
      found.onStreamed?.(frame.run, after);
      return yield { ...toOwnResult(run, frame), type: "end" };
    }
    if (signal.aborted) return;
  }
  if (run.resume?.stage === "waiting") return yield* streamRequest(call, run, options, signal);
  if (run.successor) {
    const range = { ...(after && { after }), upToSeq: run.successor.start.afterSeq, onDisconnect: "continue" } as const;
    yield* call.runs.join(recordIdOf(run), { ...options, ...range }, signal);
  }
  yield { ...(await readPastResult(call, run)), type: "end" };
}

async function readResumedCheckpoint({ runs }: ApiCall, run: FoundRun): Promise<JoinFrame[]> {
  const { resumedFrom: checkpointId } = detailsOf(run);
  const state = checkpointId && (await runs.getState({ threadId: run.threadId, checkpointId }).catch(ignoreNotFound));
  if (!state) return [];
  const { parentId = null, step, source, next, values } = state;
  return [
    { ...earlierCommit, kind: "values", data: values },
    { ...earlierCommit, kind: "checkpoints", data: { checkpointId, parentId, step, source, next, values } },
  ];
}
