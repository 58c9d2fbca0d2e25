import type { ReactNode } from "react";
import { labelTask } from "../../../../src/run/api/run-labels.ts";
import { canRetry, chainIdOf, type Run, runStatusName, statusName, toMs } from "../../api/messages.ts";
import { StatusBadge } from "../../components/labels.tsx";
import { Table } from "../../components/page.tsx";
import { RunDetails } from "../../components/run-notices.tsx";
import { formatTime, shortId } from "../../format.ts";
import { href } from "../../router.ts";

/** The submitted run and those that continued it, oldest first. */
export function ChainRuns({ runs }: { runs: readonly Run[] }): ReactNode {
  return (
    <Table columns={["Status", "Run", "Started by", "Created", "Details"]}>
      {runs.map((run, index) => (
        <tr key={run.runId}>
          <td>
            <StatusBadge status={runStatusName(run)} label={labelTask({ status: statusName(run.status) }, 0)} />
          </td>
          <td>
            <PartLink run={run} />
          </td>
          <td>{causeOf(run, runs[index - 1])}</td>
          <td className="muted">{formatTime(toMs(run.createdAt))}</td>
          <td className="fill muted">
            <RunDetails run={run} />
          </td>
        </tr>
      ))}
    </Table>
  );
}

/** Links a run to the failure that it continues, and to its own retry. */
export function retryFacts(run: Run, runs: readonly Run[]): Record<string, ReactNode> {
  const index = runs.indexOf(run);
  const failed = runs.slice(0, index).findLast(canRetry);
  const retry = canRetry(run) && runs[index + 1];
  return { "Retry of": failed && <PartLink run={failed} />, "Retried as": retry && <PartLink run={retry} /> };
}

function PartLink({ run }: { run: Run }): ReactNode {
  return (
    <a className="mono" href={href("runs", { id: chainIdOf(run), part: run.runId })} title={run.runId}>
      {shortId(run.runId)}
    </a>
  );
}

function causeOf({ runId, submittedRunId }: Run, previous: Run | undefined): string {
  if (!submittedRunId) return "Submission";
  if (/~wake\d+$/.test(runId)) return "End of a wait";
  if (runId.endsWith("~retry")) return "Retry";
  return previous && canRetry(previous) ? "Resume" : "Answer";
}
