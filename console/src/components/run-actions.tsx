import type { ReactNode } from "react";
import { callForEach, omitChildrenOfSelected } from "../api/bulk-actions.ts";
import { client } from "../api/client.ts";
import { canRetry, isHalted, isUnfinished, type Run, RunStatus, statusName } from "../api/messages.ts";
import { formatCount } from "../format.ts";
import { ActionDialog } from "./action-dialog.tsx";
import { PlainRetryPreview } from "./retry-preview.tsx";

/** Retry and cancel buttons. Each acts on those of `runs` that allow it. */
export function RunActions({ runs, onDone }: { runs: readonly Run[]; onDone: () => void }): ReactNode {
  // A retry of a replaced run would apply old input after newer input, so only a run's own page or row offers it.
  const retryable = omitChildrenOfSelected(
    runs.filter((run) => canRetry(run) && (runs.length === 1 || !run.superseded)),
  );
  const cancellable = omitChildrenOfSelected(
    runs.filter((run) => isUnfinished(run) || run.status === RunStatus.INTERRUPTED || isHalted(run.error)),
  );
  const childNote = omitChildrenOfSelected(runs).length < runs.length && (
    <p>These runs pass the action on to their children. Select detached children separately.</p>
  );
  const retry = `Retry ${formatCount(retryable.length, "run")}`;
  const cancel = `Cancel ${formatCount(cancellable.length, "run")}`;
  return (
    <>
      <ActionDialog
        label="Retry"
        title={`${retry}?`}
        confirm={retry}
        disabled={retryable.length === 0}
        action={(fields, progress) => {
          const afterCleanup = Boolean(fields.afterCleanup);
          return callForEach((runId) => client.retry({ runId, afterCleanup }), retryable, progress).then(onDone);
        }}
      >
        <p>A retry continues from the last checkpoint. Finished steps do not run again.</p>
        {retryable.length === 1 && <PlainRetryPreview runId={retryable[0]!.runId} />}
        <label className="row">
          <input type="checkbox" name="afterCleanup" /> Continue even if the cleanup handler has run
        </label>
        {childNote}
      </ActionDialog>
      <ActionDialog
        label="Cancel"
        tone="danger"
        title={`${cancel}?`}
        confirm={cancel}
        disabled={cancellable.length === 0}
        action={(_fields, progress) => callForEach(cancelRun, cancellable, progress).then(onDone)}
      >
        <p>The current step is aborted, and open questions are closed. Checkpoints are kept, so you can retry later.</p>
        {childNote}
      </ActionDialog>
    </>
  );
}

/** The API leaves a run that has ended as it is, which must not look like a cancellation. */
async function cancelRun(runId: string): Promise<void> {
  const run = (await client.cancel({ runId })).run!;
  if (
    !isUnfinished(run) &&
    run.status !== RunStatus.INTERRUPTED &&
    run.status !== RunStatus.CANCELLED &&
    !isHalted(run.error)
  )
    throw new Error(`The run was not cancelled, because it had already ended as ${statusName(run.status)}.`);
}
