import { type ReactNode, useMemo } from "react";
import { baseVersion } from "../../../../src/run/graph-version.ts";
import {
  chainIdOf,
  type Run,
  type RunAnswer,
  RunStatus,
  runStatusName,
  type TimelineStep,
  toMs,
} from "../../api/messages.ts";
import { type StateKey, useGraphs, useRun, useThreadState } from "../../api/queries.ts";
import { GraphView } from "../../components/graph-view.tsx";
import { JsonView } from "../../components/json-view.tsx";
import { IdLink, StatusBadge, Tags } from "../../components/labels.tsx";
import { Card, Facts, Page } from "../../components/page.tsx";
import { Empty, QueryView } from "../../components/query-view.tsx";
import { RunActions } from "../../components/run-actions.tsx";
import { FailureNotice, WaitNotice } from "../../components/run-notices.tsx";
import { TabCard } from "../../components/tab-card.tsx";
import { formatCount, formatDuration, formatTime, sumOf } from "../../format.ts";
import { href, setParams, useRoute } from "../../router.ts";
import { ResidencyRecord } from "./residency-record.tsx";
import { StateDiff } from "./state-diff.tsx";
import { tracePath } from "./trace-path.ts";
import { type ChainTimeline, useTimeline } from "./use-timeline.ts";
import { timeRangeOf, Waterfall } from "./waterfall.tsx";
import { toChainRows } from "./waterfall-rows.ts";

export function RunPage({ id }: { id: string }): ReactNode {
  const query = useRun(id);
  const { data } = query;
  const actions = data && (
    <>
      {data.status === RunStatus.INTERRUPTED && (
        <a href={href("threads", { id: data.threadId })}>Continue in the thread</a>
      )}
      <RunActions runs={[data]} onDone={() => void query.refetch()} />
    </>
  );
  return (
    <Page
      title={`Run ${data ? chainIdOf(data) : id}`}
      note={data && <StatusBadge status={runStatusName(data)} />}
      actions={actions}
    >
      <QueryView query={query}>
        {(run) => (
          <>
            <FailureNotice error={run.error} />
            <WaitNotice waiting={run.waiting} />
            <RunTimeline run={run} />
          </>
        )}
      </QueryView>
    </Page>
  );
}

function RunTimeline({ run }: { run: Run }): ReactNode {
  return <QueryView query={useTimeline(run)}>{(loaded) => <RunHistory run={run} timeline={loaded} />}</QueryView>;
}

function RunHistory({
  run,
  timeline: { steps: latestSteps, earlierRuns, residency, progress },
}: {
  run: Run;
  timeline: ChainTimeline;
}): ReactNode {
  const { params } = useRoute();
  const graph = useGraphs().data?.findLast(
    ({ name, version }) => name === run.graph?.name && baseVersion(version) === baseVersion(run.graph.version),
  );
  const chain = useMemo(() => [...earlierRuns, { run, steps: latestSteps }], [earlierRuns, run, latestSteps]);
  const steps = useMemo(() => chain.flatMap((part) => part.steps), [chain]);
  const rows = useMemo(() => toChainRows(chain, Date.now()), [chain]);
  const path = useMemo(() => tracePath(run, steps, graph), [run, steps, graph]);
  const chosen = steps.find(({ checkpointId, ns }) => checkpointId === params.checkpoint && ns === (params.ns ?? ""));
  // Following the newest step of a live run would download its state every second.
  const step = chosen ?? (progress === "ended" ? steps.findLast(({ checkpointId }) => checkpointId) : steps[0]);
  const { threadId } = run;
  const stepCount = formatCount(steps.filter(({ ns, nodes }) => ns === "" && nodes.length > 0).length, "step");
  return (
    <>
      <RunFacts
        runs={chain.map((part) => part.run)}
        steps={steps}
        durationMs={rows.length > 0 ? timeRangeOf(rows).durationMs : 0}
      />
      <div className="split stretch">
        <Card title="Graph">
          <GraphView graph={graph} path={path} />
        </Card>
        <Card title="Timeline" note={progress === "more" ? `${stepCount}, loading more` : stepCount}>
          {rows.length === 0 ? (
            <Empty title="No steps">The run committed none, or they were pruned.</Empty>
          ) : (
            <Waterfall
              rows={rows}
              selected={step}
              onSelect={({ checkpointId, ns }) => setParams({ checkpoint: checkpointId, ns })}
            />
          )}
        </Card>
      </div>
      {(step || residency) && (
        <TabCard
          panels={{
            changes: step && <StateDiff threadId={threadId} step={step} />,
            state: step && <CheckpointState threadId={threadId} checkpointId={step.checkpointId} ns={step.ns} />,
            residency: residency && <ResidencyRecord {...residency} />,
          }}
        />
      )}
    </>
  );
}

function RunFacts({
  runs,
  steps,
  durationMs,
}: {
  runs: readonly Run[];
  steps: readonly TimelineStep[];
  durationMs: number;
}): ReactNode {
  const run = runs.at(-1)!;
  const answers = new Set(runs.flatMap(({ answer }) => (answer ? describeAnswer(answer) : [])));
  const spans = steps.flatMap((step) => step.spans);
  const input = sumOf(spans, ({ inputTokens }) => inputTokens);
  const output = sumOf(spans, ({ outputTokens }) => outputTokens);
  return (
    <Facts
      facts={{
        Graph: (
          <span title={run.graph?.version}>
            {run.graph?.name} <span className="muted mono">{run.graph?.version.slice(0, 8)}</span>
          </span>
        ),
        Thread: <IdLink page="threads" id={run.threadId} />,
        Created: formatTime(toMs(runs[0]!.createdAt)),
        Duration: durationMs > 0 && formatDuration(durationMs),
        Attempts: run.attempt,
        Regions: [...new Set(steps.flatMap(({ attempt }) => attempt?.region || []))].join(", "),
        Tokens: input + output > 0 && `${input.toLocaleString()} in, ${output.toLocaleString()} out`,
        Caller: run.caller,
        Answered: [...answers].join("; "),
        Metadata: run.metadata && <Tags values={run.metadata} />,
      }}
    />
  );
}

function describeAnswer({ subject, user, caller, at }: RunAnswer): string {
  const name = [...new Set([user, subject || caller])].filter(Boolean).join(" via ");
  return `${formatTime(toMs(at))}${name && ` by ${name}`}`;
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
