/** What a run has done so far. A workflow is one function, so it gets only a timeline, and a graph also its picture and state. */
import { type ReactNode, useMemo } from "react";
import { chainIdOf, type Run, runStatusName } from "../../api/messages.ts";
import { useGraphs } from "../../api/queries.ts";
import { Notice } from "../../components/notice.tsx";
import { QueryView } from "../../components/query-view.tsx";
import { FailureNotice } from "../../components/run-notices.tsx";
import { href, useRoute } from "../../router.ts";
import { GraphHistory } from "./graph-history.tsx";
import { useTimeline } from "./use-timeline.ts";
import { useWorkflowEntries } from "./use-workflow-entries.ts";
import { WorkflowHistory } from "./workflow-history.tsx";

export function RunHistory({ run, nowMs }: { run: Run; nowMs: number }): ReactNode {
  const { part: partId } = useRoute().params;
  const graph = useGraphs().data?.findLast(({ name }) => name === run.graph?.name);
  const isKnownGraph = graph && (graph.inputs.length > 0 || graph.nodes.some((node) => node !== graph.name));
  const entries = useWorkflowEntries(run, !isKnownGraph);
  const isWorkflow = !isKnownGraph && (graph !== undefined || entries.inputJson !== undefined);
  // A long chain takes many requests, which must not delay a workflow's tasks.
  const query = useTimeline(run, isKnownGraph || !entries.query.isPending);
  const timeline = query.data;
  const parts = useMemo(
    () => [...(timeline?.earlierRuns ?? []), { run, steps: timeline?.steps ?? [], endedAtMs: timeline?.endedAtMs }],
    [run, timeline],
  );
  const onlyPart = parts.find((part) => part.run.runId === partId);
  const props = { run, nowMs, timeline, parts, onlyPart };
  return (
    <>
      {onlyPart && (
        <>
          <Notice
            tone="info"
            title={`Part ${parts.indexOf(onlyPart) + 1} of ${parts.length}: ${runStatusName(onlyPart.run)}`}
          >
            <a href={href("runs", { id: chainIdOf(run) })}>Show the whole run</a>
          </Notice>
          <FailureNotice error={onlyPart.run.error} />
        </>
      )}
      {isWorkflow ? (
        <WorkflowHistory {...props} entries={entries} />
      ) : (
        <QueryView query={query}>{(loaded) => <GraphHistory {...props} timeline={loaded} />}</QueryView>
      )}
    </>
  );
}
