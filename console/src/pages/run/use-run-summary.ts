/** The figures of a row in the list of runs. They come from the calls that a run's page makes, so the two agree. */
import { useQuery } from "@tanstack/react-query";
import { isFollowUpRun } from "../../../../src/run/child-ids.ts";
import { selectRunUsage } from "../../../../src/run/model-usage.ts";
import { chatMessagesOf } from "../../api/chat-messages.ts";
import { client } from "../../api/client.ts";
import { isUnfinished, type Run, revisionOf, valuesOf } from "../../api/messages.ts";
import { slowRefreshMs, useGraphs } from "../../api/queries.ts";
import { formatPreview, sumOf } from "../../format.ts";
import { timeRangeOf } from "./time-scale.ts";
import { readChildUsage } from "./use-child-usage.ts";
import { type RunPart, readParts } from "./use-timeline.ts";
import { toRunRows } from "./waterfall-rows.ts";

export interface RunSummary {
  readonly durationMs?: number;
  readonly cost?: number;
  /** Whether the cost leaves out descendants, earlier segments or calls without a price. */
  readonly isPartial?: boolean;
  readonly message?: string | undefined;
}

/** A list has many rows, and each descendant takes a request. */
const maxDescendants = 10;

/** Leaves out what the caller may not read, or what has been deleted. */
export function useRunSummary(run: Run, enabled: boolean): RunSummary {
  const { data } = useQuery({
    queryKey: ["run-summary", run.runId, revisionOf(run)],
    queryFn: async ({ client: cache, signal }) => {
      const { parts, isPartial } = await readParts(run, signal);
      const children = await readChildUsage(cache, run.runId, signal, maxDescendants);
      const ownSpans = parts.flatMap(({ steps }) => steps.flatMap((step) => step.spans));
      const spans = [...ownSpans, ...children.modelCalls];
      const rows = toRunRows(parts, Date.now());
      return {
        durationMs: rows.length > 0 ? timeRangeOf(rows).durationMs : 0,
        cost: sumOf([...selectRunUsage(run.usage, ownSpans), ...children.modelCalls], ({ cost = 0 }) => cost),
        isPartial: isPartial || children.isPartial || spans.some(({ cost, inputTokens }) => inputTokens > 0 && !cost),
        isLive: isUnfinished(run) || (run.waiting !== undefined && run.waiting.reason !== "answer") || children.isLive,
        inputCheckpointId: findInputCheckpoint(parts[0]!),
      };
    },
    enabled,
    staleTime: Infinity,
    refetchInterval: ({ state }) => state.data?.isLive === true && slowRefreshMs,
  });
  const message = useInputMessage(run, data?.inputCheckpointId);
  return { ...data, message };
}

/** LangGraph.js saves a checkpoint before it applies the input. */
function findInputCheckpoint({ steps }: RunPart): string | undefined {
  return steps.find(({ ns, checkpointId, next }) => ns === "" && checkpointId && !next.includes("__start__"))
    ?.checkpointId;
}

/** State can be megabytes, so it is read only for graphs that take messages. A follow-up run brings no message. */
function useInputMessage(run: Run, checkpointId: string | undefined): string | undefined {
  const { threadId, graph } = run;
  const takesMessages = useGraphs().data?.some(
    ({ name, inputs }) => name === graph?.name && inputs.includes("messages"),
  );
  return useQuery({
    queryKey: ["input-message", threadId, checkpointId],
    queryFn: async ({ signal }) => {
      const { state } = await client.getState({ threadId, checkpointId }, { signal });
      return formatPreview(chatMessagesOf(valuesOf(state)).findLast(({ role }) => role === "user")?.text ?? "");
    },
    enabled: checkpointId !== undefined && takesMessages === true && !isFollowUpRun(run.runId),
    staleTime: Infinity,
  }).data;
}
