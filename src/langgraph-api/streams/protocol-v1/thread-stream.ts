/** Stream protocol v1: a subscription to a thread, which stays open across runs. */
import { isTerminal } from "../../../run/run-record.ts";
import type { ApiCall } from "../../request/api-call-context.ts";
import type { FoundRun } from "../../runs/find-runs.ts";
import type { EventBatches } from "../event-stream-response.ts";
import { streamRun } from "./run-stream.ts";

/** Concatenates the v1 streams of a thread's runs. An event ID is the run's ID and the position within that run. */
export async function* streamThreadV1(
  call: ApiCall,
  batches: AsyncIterable<FoundRun[]>,
  lastEventId: string | undefined,
  signal: AbortSignal,
): EventBatches {
  const [lastRunKey, position] = lastEventId?.split("/") ?? [];
  const keyOf = ({ runId }: FoundRun) => encodeURIComponent(runId);
  const selectReplay = (runs: FoundRun[]) =>
    lastEventId
      ? runs.slice(Math.max(0, runs.map(keyOf).indexOf(lastRunKey!)))
      : runs.filter(({ status }) => !isTerminal(status));
  let isReplay = true;
  for await (const runs of batches) {
    for (const run of isReplay ? selectReplay(runs) : runs) {
      const options = {
        onDisconnect: "continue",
        lastEventId: keyOf(run) === lastRunKey ? position : undefined,
      } as const;
      for await (const events of streamRun(call, run, options, signal))
        yield events.map((event) => ({ ...event, id: event.id && `${keyOf(run)}/${event.id}` }));
    }
    isReplay = false;
  }
}
