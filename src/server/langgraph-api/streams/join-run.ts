import type { JoinFrame, JoinOptions } from "../../../run/api/runs-api.ts";
import type { ApiCall } from "../request/api-call-context.ts";
import { ignoreNotFound } from "../request/api-errors.ts";
import { type FoundRun, waitUntilAdmitted } from "../runs/find-runs.ts";
import { followWaits, isQuestion } from "../runs/follow-run.ts";
import { detailsOf } from "../runs/run-views.ts";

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
  const prelude = options.after === undefined ? await readResumedCheckpoint(call, run) : [];
  for await (const frame of call.runs.join(run.runId, { ...options, ...followWaits }, signal)) {
    if (prelude.length > 0) yield* prelude.splice(0);
    if (frame.type === "event") yield frame;
    else {
      run.onStreamed?.(frame.run);
      yield { ...frame, run: { ...frame.run, runId: run.runId }, interrupts: frame.interrupts.filter(isQuestion) };
    }
  }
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
