import { type ReactNode, useMemo } from "react";
import { RunStatus, type TimelineSpan } from "../../../api/messages.ts";
import { withFields } from "../../../components/form.tsx";
import { JsonView } from "../../../components/json-view.tsx";
import { Card } from "../../../components/page.tsx";
import { Empty, QueryView } from "../../../components/query-view.tsx";
import { TabCard } from "../../../components/tab-card.tsx";
import { setParams, useRoute } from "../../../router.ts";
import { ChildTree } from "../child-tree.tsx";
import { ModelCallView, modelCallsOf } from "../model-call.tsx";
import { ResidencyRecord } from "../residency-record.tsx";
import { RunFacts } from "../run-facts.tsx";
import { ToolCallCard, toolCallsOf } from "../tool-call.tsx";
import { useChildUsage } from "../use-child-usage.ts";
import { type HistoryProps, timesOf } from "../use-timeline.ts";
import type { WorkflowEntries } from "./use-workflow-entries.ts";
import { countEntries, toWorkflowRows } from "./workflow-rows.ts";
import { WorkflowTimeline } from "./workflow-timeline.tsx";

/** Fewer tasks fit on a screen, and need no search. */
const minSearchedTasks = 20;

/** The timeline and input of a workflow or turn. */
export function WorkflowHistory({
  run,
  nowMs,
  timeline,
  parts,
  entries,
  log,
}: HistoryProps & { entries: WorkflowEntries; log: ReactNode }): ReactNode {
  const { params } = useRoute();
  const { tasks, waits, discardedSubgraphs, query, search } = entries;
  const inputJson = entries.inputJson === "null" ? undefined : entries.inputJson;
  const hasEarlier = query.hasNextPage;
  const childUsage = useChildUsage(run);
  const { children } = childUsage;
  const rows = useMemo(() => {
    const others = search ? { parts: [], children: [] } : { parts, children };
    return toWorkflowRows({ tasks, waits, discardedSubgraphs, hasEarlier, ...others }, nowMs);
  }, [tasks, waits, discardedSubgraphs, hasEarlier, search, parts, children, nowMs]);
  const steps = parts.flatMap((part) => part.steps);
  const calls = parts.flatMap(modelCallsOf);
  const toolCalls = parts.flatMap(toolCallsOf);
  const call = calls.find(({ key }) => key === params.call);
  const tool = toolCalls.find(({ key }) => key === params.tool);
  const selectCall = (selected: TimelineSpan) => {
    const [call, tool] = [calls, toolCalls].map((list) => list.find(({ span }) => span === selected)?.key);
    setParams({ call, tool, ...(call && { tab: "model-call" }) });
  };
  const endMs = run.status === RunStatus.INTERRUPTED ? nowMs : timesOf(parts.at(-1)!, nowMs).endMs;
  const searchForm = (hasEarlier || search || tasks.length >= minSearchedTasks) && (
    <form onSubmit={withFields(({ search }) => setParams({ search: search?.trim() }))}>
      <input
        type="search"
        name="search"
        aria-label="Find tasks"
        placeholder="Name, ID or status"
        defaultValue={search}
      />
    </form>
  );
  return (
    <>
      <RunFacts
        kind="Workflow"
        run={run}
        parts={parts}
        steps={steps}
        childUsage={{ ...childUsage, isPartial: childUsage.isPartial || timeline?.isPartial === true }}
        durationMs={timeline ? endMs - timesOf(parts[0]!, nowMs).startMs : 0}
      />
      <Card title="Timeline" note={query.data && countEntries({ tasks, waits, hasEarlier })} actions={searchForm}>
        <QueryView query={query}>
          {() => (
            <>
              {hasEarlier && (
                <button
                  type="button"
                  className="link earlier"
                  disabled={query.isFetchingNextPage}
                  onClick={() => void query.fetchNextPage()}
                >
                  Show earlier steps
                </button>
              )}
              {rows.length > 0 ? (
                <WorkflowTimeline rows={rows} run={run} onSelectCall={selectCall} />
              ) : (
                <Empty title={search ? "No tasks match" : "No tasks"}>
                  A task appears when it ends, or once it has run for a second.
                </Empty>
              )}
            </>
          )}
        </QueryView>
      </Card>
      {tool && <ToolCallCard key={tool.key} threadId={run.threadId} steps={steps} span={tool.span} />}
      {(inputJson || call || timeline?.residency) && (
        <TabCard
          panels={{
            input: inputJson && (
              <div className="padded">
                <JsonView value={JSON.parse(inputJson)} />
              </div>
            ),
            "model call": call && <ModelCallView calls={calls} selected={call} />,
            residency: timeline?.residency && <ResidencyRecord {...timeline.residency} />,
          }}
        />
      )}
      {log}
      <ChildTree run={run} />
    </>
  );
}
