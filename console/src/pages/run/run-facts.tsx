import type { ReactNode } from "react";
import { type ModelUsage, selectRunUsage, sumByModel, sumSpending } from "../../../../src/run/model-usage.ts";
import { type Run, type RunAnswer, type TimelineSpan, type TimelineStep, toMs } from "../../api/messages.ts";
import { IdLink, Tags } from "../../components/labels.tsx";
import { Facts } from "../../components/page.tsx";
import { formatAnswerer, formatCost, formatCount, formatDuration, formatTime, formatTokens } from "../../format.ts";
import type { ChildUsage } from "./use-child-usage.ts";
import type { RunPart } from "./use-timeline.ts";
import { VersionLabel } from "./version-label.tsx";
import { listHandoffs } from "./waterfall-rows.ts";

export function RunFacts({
  run,
  parts,
  steps,
  childUsage,
  durationMs,
  kind,
}: {
  kind: "Graph" | "Workflow";
  run: Run;
  parts: readonly RunPart[];
  steps: readonly TimelineStep[];
  childUsage: ChildUsage | undefined;
  durationMs: number;
}): ReactNode {
  const answers = new Set(parts.flatMap(({ run: { answer } }) => (answer ? describeAnswer(answer) : [])));
  const spans = [...steps.flatMap((step) => step.spans), ...(childUsage?.modelCalls ?? [])];
  const qualify = (total: string) => (total && childUsage?.isPartial ? `At least ${total}` : total);
  const own = selectRunUsage(
    run.usage,
    steps.flatMap((step) => step.spans),
  );
  const models = sumByModel([...own, ...selectRunUsage([], childUsage?.modelCalls ?? [])]);
  const { inputTokens, outputTokens, cost } = sumSpending(models);
  return (
    <Facts
      facts={{
        [kind]: <VersionLabel run={run} steps={steps} />,
        Thread: <IdLink page="threads" id={run.threadId} />,
        Parent: run.parentRunId && <IdLink page="runs" id={run.parentRunId} />,
        "Started by": run.submittedBy && <IdLink page="runs" id={run.submittedBy} />,
        Created: formatTime(toMs(run.createdAt)),
        Duration: durationMs > 0 && formatDuration(durationMs),
        Attempts: listHandoffs(run).length > 0 && run.attempt,
        Regions: [...new Set(steps.flatMap(({ attempt }) => attempt?.region || []))].join(", "),
        Tokens: qualify(formatTokens(inputTokens, outputTokens)),
        Cost: qualify(describeCost(cost, spans)),
        Models: models.length > 1 && models.map(describeModel).join("; "),
        Tenant: run.tenant !== run.caller && run.tenant,
        Caller: run.caller !== run.user && run.caller,
        User: run.user,
        Answered: [...answers].join("; "),
        Metadata: run.metadata && <Tags values={run.metadata} />,
      }}
    />
  );
}

function describeCost(sum: number, spans: readonly TimelineSpan[]): string {
  const total = formatCost(sum);
  const unpriced = spans.filter(({ cost, inputTokens }) => inputTokens > 0 && !cost).length;
  return total && unpriced > 0 ? `${total}, and ${formatCount(unpriced, "call")} without a price` : total;
}

function describeModel({ model, inputTokens, outputTokens, cost }: ModelUsage): string {
  return `${model}: ${formatTokens(inputTokens, outputTokens) || "no tokens"}${cost ? `, cost ${formatCost(cost)}` : ""}`;
}

function describeAnswer(answer: RunAnswer): string {
  const name = formatAnswerer(answer);
  return `${formatTime(toMs(answer.at))}${name && ` by ${name}`}`;
}
