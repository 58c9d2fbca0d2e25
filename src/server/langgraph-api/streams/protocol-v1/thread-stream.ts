/** Stream protocol v1: a subscription to a thread, which stays open across runs. */
import { checkOneOf } from "../../../../run/request/field-validators.ts";
import { isTerminal } from "../../../../run/run-record.ts";
import type { ApiCall } from "../../request/api-call-context.ts";
import { ignoreNotFound } from "../../request/api-errors.ts";
import type { RequestFields } from "../../request/request-fields.ts";
import { toPublicId } from "../../request/zone-prefixed-ids.ts";
import type { FoundRun } from "../../runs/find-runs.ts";
import { detailsOf, isGraphRun } from "../../runs/run-views.ts";
import { readWireState } from "../../threads/state-views.ts";
import type { EventBatches } from "../event-stream-response.ts";
import { watchThreadForRuns } from "../watch-thread-for-runs.ts";
import { streamRun } from "./run-stream.ts";

export interface ThreadStreamOptions {
  /** Without any, the stream has only the runs' own events. */
  readonly modes: readonly string[];
  readonly lastEventId: string | undefined;
}

/** The position of a run's last event in a thread's stream. */
const donePosition = "done";

export function readThreadStreamModes(query: RequestFields): string[] {
  const modes = query.strings("stream_mode") ?? query.strings("stream_modes") ?? [];
  for (const mode of modes) checkOneOf("stream_mode", mode, ["run_modes", "lifecycle", "state_update"]);
  return modes;
}

/** Concatenates the v1 streams of a thread's runs. An event ID is the run's ID and the position within that run. */
export async function* streamThreadV1(
  call: ApiCall,
  id: string,
  { modes, lastEventId }: ThreadStreamOptions,
  signal: AbortSignal,
): EventBatches {
  const [lastRunKey, position] = lastEventId?.split("/") ?? [];
  const keyOf = ({ runId }: FoundRun) => encodeURIComponent(runId);
  const selectReplay = (runs: FoundRun[]) =>
    lastEventId
      ? runs.slice(Math.max(0, runs.map(keyOf).indexOf(lastRunKey!)))
      : runs.filter(({ status }) => !isTerminal(status));
  const includesRuns = modes.length === 0 || modes.some((mode) => mode !== "state_update");
  const includes = (run: FoundRun) =>
    detailsOf(run).isStateUpdate ? modes.includes("state_update") : includesRuns && isGraphRun(run);
  let isReplay = true;
  for await (const runs of watchThreadForRuns(call, id, signal, { includes })) {
    for (const run of isReplay ? selectReplay(runs) : runs) {
      const after = keyOf(run) === lastRunKey ? position : undefined;
      if (after === donePosition) continue;
      const batches = isGraphRun(run)
        ? streamGraphRun(call, run, { modes, lastEventId: after }, signal)
        : streamStateUpdate(call, run, signal);
      for await (const events of batches)
        yield events.map((event) => ({ ...event, id: event.id && `${keyOf(run)}/${event.id}` }));
    }
    isReplay = false;
  }
}

async function* streamGraphRun(
  call: ApiCall,
  run: FoundRun,
  { modes, lastEventId }: ThreadStreamOptions,
  signal: AbortSignal,
): EventBatches {
  const options = { onDisconnect: "continue", lastEventId } as const;
  if (modes.length === 0 || modes.includes("run_modes")) yield* streamRun(call, run, options, signal);
  else {
    for await (const events of streamRun(call, run, { ...options, modes: [] }, signal))
      yield events.filter(({ event }) => event === "metadata");
  }
  const data = { status: "run_done", run_id: toPublicId(call, run.runId) };
  if (modes.length > 0 && !signal.aborted) yield [{ event: "metadata", data, id: donePosition }];
}

async function* streamStateUpdate(call: ApiCall, { runId, threadId }: FoundRun, signal: AbortSignal): EventBatches {
  const { run } = await call.runs.wait(runId, { output: false }, signal);
  if (run.status !== "succeeded") return;
  const thread = await call.data.getThread({ threadId });
  const state = await readWireState(call, thread, { checkpointId: run.checkpointId }).catch(ignoreNotFound);
  if (state)
    yield [{ event: "state_update", data: { state, thread_id: toPublicId(call, threadId) }, id: donePosition }];
}
