import type { ReactNode } from "react";
import { chainIdOf } from "../../api/messages.ts";
import { useGraphs, useRun } from "../../api/queries.ts";
import { RunBadge } from "../../components/labels.tsx";
import { Page } from "../../components/page.tsx";
import { QueryView } from "../../components/query-view.tsx";
import { RunActions } from "../../components/run-actions.tsx";
import { SignalDialog } from "../../components/signal-dialog.tsx";
import { useRoute } from "../../router.ts";
import { RunHistory } from "./run-history.tsx";
import { RunOutcome } from "./run-outcome.tsx";

export function RunPage({ id }: { id: string }): ReactNode {
  const query = useRun(id);
  const graphs = useGraphs();
  const { data, dataUpdatedAt: nowMs } = query;
  const { part } = useRoute().params;
  const actions = data && (
    <>
      <SignalDialog threadId={data.threadId} />
      <RunActions runs={[data]} onDone={() => void query.refetch()} />
    </>
  );
  return (
    <Page title={`Run ${data ? chainIdOf(data) : id}`} note={data && <RunBadge run={data} />} actions={actions}>
      <QueryView query={query}>
        {(run) => (
          <>
            {!part && <RunOutcome run={run} />}
            {!graphs.isPending && <RunHistory key={chainIdOf(run)} run={run} nowMs={nowMs} />}
          </>
        )}
      </QueryView>
    </Page>
  );
}
