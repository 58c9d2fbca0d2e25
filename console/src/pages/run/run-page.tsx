import type { ReactNode } from "react";
import { isUnfinished, RunStatus } from "../../api/messages.ts";
import { useGraphs, useRun } from "../../api/queries.ts";
import { SignalDialog } from "../../components/dialogs/signal-dialog.tsx";
import { RunBadge } from "../../components/labels.tsx";
import { Page } from "../../components/page.tsx";
import { QueryView } from "../../components/query-view.tsx";
import { RunActions } from "../../components/run-actions.tsx";
import { RunHistory } from "./run-history.tsx";
import { RunOutcome } from "./run-outcome.tsx";

export function RunPage({ id }: { id: string }): ReactNode {
  const query = useRun(id);
  const graphs = useGraphs();
  const { data, dataUpdatedAt: nowMs } = query;
  const actions = data && (
    <>
      {(isUnfinished(data) || data.status === RunStatus.INTERRUPTED) && (
        <SignalDialog threadId={data.threadId} runId={data.runId} />
      )}
      <RunActions subject={{ runs: [data] }} />
    </>
  );
  return (
    <Page title={`Run ${data?.runId ?? id}`} note={data && <RunBadge run={data} />} actions={actions}>
      <QueryView query={query}>
        {(run) => (
          <>
            <RunOutcome run={run} />
            {!graphs.isPending && <RunHistory key={run.runId} run={run} nowMs={nowMs} />}
          </>
        )}
      </QueryView>
    </Page>
  );
}
