import type { JoinFrame, JoinOptions, ThreadState } from "../../run/api/runs-api.ts";
import { findMessages, toClientValues } from "../graphs/message-conversion.ts";
import type { ApiCall } from "../request/api-call-context.ts";
import { ignoreNotFound } from "../request/api-errors.ts";
import { type FoundRun, waitUntilAdmitted } from "../runs/find-runs.ts";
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
  await waitUntilAdmitted(call, run, signal);
  const prelude = options.after === undefined ? await readResumedCheckpoint(call, run) : [];
  for await (const frame of call.runs.join(run.runId, options, signal)) {
    if (prelude.length > 0) yield* prelude.splice(0);
    yield frame;
  }
}

/** Returns the IDs of the messages that a native graph resumes with. `joinRun` does not repeat that state. */
export async function readResumedMessageIds(call: ApiCall, run: FoundRun): Promise<string[]> {
  const graph = call.graphs.get(run.graph.name);
  const state = graph?.plan.hosted ? undefined : await readResumedState(call, run);
  return state ? findMessages(toClientValues(graph, state.values)).map(({ id }) => id) : [];
}

async function readResumedState({ runs }: ApiCall, run: FoundRun): Promise<ThreadState | undefined> {
  const { resumedFrom: checkpointId } = detailsOf(run);
  return checkpointId ? await runs.getState({ threadId: run.threadId, checkpointId }).catch(ignoreNotFound) : undefined;
}

async function readResumedCheckpoint(call: ApiCall, run: FoundRun): Promise<JoinFrame[]> {
  const state = call.graphs.get(run.graph.name)?.plan.hosted && (await readResumedState(call, run));
  if (!state) return [];
  const { checkpointId, parentId = null, step, source, next, values } = state;
  return [
    { ...earlierCommit, kind: "values", data: values },
    { ...earlierCommit, kind: "checkpoints", data: { checkpointId, parentId, step, source, next, values } },
  ];
}
