import { type ReactNode, useState } from "react";
import type { RetryFrom } from "../../../../src/run/api/retry-api.ts";
import { client } from "../../api/client.ts";
import { canRetry, type Run } from "../../api/messages.ts";
import { sendOnce } from "../../api/send-once.ts";
import { ActionDialog } from "../../components/dialogs/action-dialog.tsx";
import { PreviewLines, SiblingChoice, useRetryPreview } from "../../components/dialogs/retry-preview.tsx";
import type { Fields } from "../../components/form.tsx";
import { QueryView } from "../../components/query-view.tsx";

/** Renders nothing unless the run can be retried. */
export function RetryFromDialog({ run, from, tone }: { run: Run; from: RetryFrom; tone?: "primary" }): ReactNode {
  const { runId } = run;
  const { name } = from;
  if (!canRetry(run)) return null;
  const retry = async ({ siblings, confirm }: Fields) => {
    if (!confirm) throw new Error("A retry needs its preview. Wait for it, or choose another task.");
    await sendOnce({
      identity: ["retry-from", runId, from, siblings],
      title: `Retry from ${name}`,
      runId,
      // The run may have failed again since a lost response, and a new preview would then confirm a second retry.
      prepare: () => confirm,
      send: (first) => client.retryFrom({ runId, from, siblings, confirm: first }),
    });
  };
  return (
    <ActionDialog
      label="Retry from this task"
      title={`Retry from ${name}?`}
      confirm={`Retry from ${name}`}
      action={retry}
      {...(tone && { tone })}
    >
      <Preview runId={runId} from={from} />
    </ActionDialog>
  );
}

function Preview({ runId, from }: { runId: string; from: RetryFrom }): ReactNode {
  const [siblings, setSiblings] = useState<string>();
  const whole = useRetryPreview({ runId, from });
  const chosen = useRetryPreview({ runId, from, siblings });
  return (
    <>
      <p>Everything before this task keeps its result, and does not run again.</p>
      <QueryView query={chosen}>
        {(preview) => (
          <>
            <PreviewLines preview={preview} />
            <input type="hidden" name="confirm" value={preview.confirm} />
          </>
        )}
      </QueryView>
      {(whole.data?.siblingCount ?? 0) > 0 && <SiblingChoice required onChange={setSiblings} />}
    </>
  );
}
