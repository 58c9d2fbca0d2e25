import { type ReactNode, useMemo } from "react";
import type { GetTimelineResponse } from "../../../api/messages.ts";
import { type StateKey, useThreadState } from "../../../api/queries.ts";
import { JsonView } from "../../../components/json-view.tsx";
import { ErrorNotice, Notice } from "../../../components/notice.tsx";
import { Card } from "../../../components/page.tsx";
import { Empty, QueryView } from "../../../components/query-view.tsx";
import { TabCard } from "../../../components/tab-card.tsx";
import { formatCount } from "../../../format.ts";
import { setParams, useRoute } from "../../../router.ts";
import { ChildTree } from "../child-tree.tsx";
import { ModelCallView, modelCallsOf } from "../model-call.tsx";
import type { WaterfallRow } from "../nest-rows.ts";
import { ResidencyRecord } from "../residency-record.tsx";
import { RunFacts } from "../run-facts.tsx";
import { timeRangeOf } from "../time-scale.ts";
import { ToolCallCard, toolCallsOf } from "../tool-call.tsx";
import { useChildUsage } from "../use-child-usage.ts";
import type { HistoryProps } from "../use-timeline.ts";
import { assignTasks, toRunRows } from "../waterfall-rows.ts";
import { RunGraph } from "./run-graph.tsx";
import { StateDiff } from "./state-diff.tsx";
import { TaskList, useTasks } from "./task-list.tsx";
import { Waterfall } from "./waterfall.tsx";

/** The path, timeline and state changes of a graph's run. */
export function GraphHistory({
  run,
  nowMs,
  timeline: { isPartial, residency, progress },
  parts,
  log,
}: HistoryProps & { timeline: GetTimelineResponse; log: ReactNode }): ReactNode {
  const { params } = useRoute();
  const steps = useMemo(() => parts.flatMap((part) => part.steps), [parts]);
  const tasksQuery = useTasks(run);
  const taskPage = tasksQuery.data;
  const tasks = useMemo(() => (taskPage ? [...taskPage.tasks, ...taskPage.running] : []), [taskPage]);
  const rows = useMemo(() => toRunRows(assignTasks(parts, tasks), nowMs), [parts, tasks, nowMs]);
  const chosen = steps.find(({ checkpointId, ns }) => checkpointId === params.checkpoint && ns === (params.ns ?? ""));
  // Following the newest step of a live run would download its state every second.
  const step = chosen ?? (progress === "ended" ? steps.findLast(({ checkpointId }) => checkpointId) : steps[0]);
  const calls = useMemo(() => parts.flatMap(modelCallsOf), [parts]);
  const call = calls.find(({ key }) => key === params.call);
  const toolCalls = useMemo(() => parts.flatMap(toolCallsOf), [parts]);
  const tool = toolCalls.find(({ key }) => key === params.tool);
  const select = (row: WaterfallRow) => {
    const key = calls.find(({ span }) => span === row.span)?.key;
    const place = { checkpoint: row.step?.checkpointId, ns: row.step?.ns, subgraph: row.ns };
    const toolKey = toolCalls.find(({ span }) => span === row.span)?.key;
    setParams({ ...place, call: key, tool: toolKey, ...(key && { tab: "model-call" }) });
  };
  const childUsage = useChildUsage(run);
  const { threadId } = run;
  // The first step shows the input of a run that has started.
  const inputJson = step ? undefined : taskPage?.inputJson;
  const committed = steps.filter(({ ns, nodes }) => ns === "" && nodes.length > 0).length;
  const stepCount = formatCount(committed, "step");
  return (
    <>
      {isPartial && (
        <Notice tone="warn" title="Some earlier parts of this run are not shown">
          Steps and usage cover only its start and its latest waits.
        </Notice>
      )}
      <ChildTree run={run} />
      <RunFacts
        kind="Graph"
        run={run}
        parts={parts}
        steps={steps}
        childUsage={childUsage}
        durationMs={rows.length > 0 ? timeRangeOf(rows).durationMs : 0}
      />
      <ErrorNotice error={tasksQuery.error} />
      {taskPage && <TaskList page={taskPage} />}
      <div className="split stretch">
        {tool ? (
          <ToolCallCard
            key={tool.key}
            threadId={threadId}
            steps={parts.flatMap((part) => part.steps)}
            span={tool.span}
          />
        ) : (
          <RunGraph run={run} steps={steps} />
        )}
        <Card title="Timeline" note={progress === "more" ? `${stepCount}, loading more` : stepCount}>
          {rows.length === 0 ? (
            <Empty title="No steps">The run committed none, or they were pruned.</Empty>
          ) : (
            <Waterfall rows={rows} selected={call?.span ?? tool?.span ?? step} onSelect={select} />
          )}
        </Card>
      </div>
      {(step || call || residency || inputJson) && (
        <TabCard
          panels={{
            "model call": call && <ModelCallView calls={calls} selected={call} />,
            changes: step && <StateDiff threadId={threadId} step={step} />,
            state: step && <CheckpointState threadId={threadId} checkpointId={step.checkpointId} ns={step.ns} />,
            input: inputJson && (
              <div className="padded">
                <JsonView value={JSON.parse(inputJson)} />
              </div>
            ),
            residency: residency && <ResidencyRecord {...residency} />,
          }}
        />
      )}
      {log}
    </>
  );
}

function CheckpointState(key: StateKey): ReactNode {
  return (
    <QueryView query={useThreadState(key)}>
      {({ values }) => (
        <div className="padded">
          <JsonView value={values} />
        </div>
      )}
    </QueryView>
  );
}
