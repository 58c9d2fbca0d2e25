import type { ReactNode } from "react";
import { client, messageOf } from "../api/client.ts";
import { chainIdOf, isUnfinished, type Run, RunStatus } from "../api/messages.ts";
import { formatCount } from "../format.ts";
import { ActionDialog } from "./action-dialog.tsx";

const retryableStatuses: readonly RunStatus[] = [RunStatus.FAILED, RunStatus.CANCELLED, RunStatus.DEAD];

/** Retry and cancel buttons. Each acts on those of `runs` that allow it, and passes the resulting runs to `onDone`. */
export function RunActions({ runs, onDone }: { runs: readonly Run[]; onDone: (results: Run[]) => void }): ReactNode {
  const retryable = runs.filter(({ status }) => retryableStatuses.includes(status));
  const cancellable = runs.filter((run) => isUnfinished(run) || run.status === RunStatus.INTERRUPTED);
  const retry = `Retry ${formatCount(retryable.length, "run")}`;
  const cancel = `Cancel ${formatCount(cancellable.length, "run")}`;
  return (
    <>
      <ActionDialog
        label="Retry"
        title={`${retry}?`}
        confirm={retry}
        disabled={retryable.length === 0}
        action={() => callForEach("retry", retryable).then(onDone)}
      >
        <p>The run continues from the last checkpoint. Finished steps do not run again.</p>
      </ActionDialog>
      <ActionDialog
        label="Cancel"
        tone="danger"
        title={`${cancel}?`}
        confirm={cancel}
        disabled={cancellable.length === 0}
        action={() => callForEach("cancel", cancellable).then(onDone)}
      >
        <p>The current step is aborted, and open questions are closed. Checkpoints are kept, so you can retry later.</p>
      </ActionDialog>
    </>
  );
}

/** Tries every run before it reports failures. Both calls are idempotent, so the user may confirm again. */
async function callForEach(method: "retry" | "cancel", runs: readonly Run[]): Promise<Run[]> {
  const failures: string[] = [];
  const results: Run[] = [];
  for (const run of runs) {
    const runId = method === "cancel" ? chainIdOf(run) : run.runId;
    try {
      results.push((await client[method]({ runId })).run!);
    } catch (error) {
      failures.push(`${runId}: ${messageOf(error)}`);
    }
  }
  if (failures.length > 0) throw new Error(`${failures.length} of ${runs.length} failed.\n${failures.join("\n")}`);
  return results;
}
