/** What a run has done so far. A workflow is one function, so it gets only a timeline, and a graph also its picture and state. */

import { type ReactNode, useMemo } from "react";
import type { Run } from "../../api/messages.ts";
import { useGraphs } from "../../api/queries.ts";
import { QueryView } from "../../components/query-view.tsx";
import { GraphHistory } from "./graph/graph-history.tsx";
import { RunLog } from "./run-log.tsx";
import { LogLinesContext, useRunLog } from "./use-run-log.ts";
import { toParts, useTimeline } from "./use-timeline.ts";
import { useWorkflowEntries } from "./workflow/use-workflow-entries.ts";
import { WorkflowHistory } from "./workflow/workflow-history.tsx";

export function RunHistory({ run, nowMs }: { run: Run; nowMs: number }): ReactNode {
  const graph = useGraphs().data?.findLast(({ name }) => name === run.graph?.name);
  const isKnownGraph = graph && (graph.inputs.length > 0 || graph.nodes.some((node) => node !== graph.name));
  const entries = useWorkflowEntries(run, !isKnownGraph);
  const isWorkflow = !isKnownGraph && (graph !== undefined || entries.inputJson !== undefined);
  // A long timeline takes many requests, which must not delay a workflow's tasks.
  const query = useTimeline(run, isKnownGraph || !entries.query.isPending);
  const timeline = query.data;
  const parts = useMemo(() => toParts(run, timeline), [run, timeline]);
  const logQuery = useRunLog(run);
  const props = { run, nowMs, timeline, parts, log: <RunLog query={logQuery} /> };
  return (
    <LogLinesContext value={logQuery.data?.lines ?? []}>
      {isWorkflow ? (
        <WorkflowHistory {...props} entries={entries} />
      ) : (
        <QueryView query={query}>{(loaded) => <GraphHistory {...props} timeline={loaded} />}</QueryView>
      )}
    </LogLinesContext>
  );
}
