import { type ReactNode, useRef } from "react";
import { client } from "../api/client.ts";
import { type Thread, type ThreadState, WhenBusy } from "../api/messages.ts";
import { usePermissions, useRun } from "../api/queries.ts";
import { randomId, sendOnce } from "../api/send-once.ts";
import { NewContextField, toRunOptions } from "./context-fields.tsx";
import { ActionDialog } from "./dialogs/action-dialog.tsx";
import { type Fields, readFields } from "./form.tsx";
import { InterruptCards, isChildWait, isQuestion } from "./interrupt-card.tsx";
import { IdLink } from "./labels.tsx";
import { Notice } from "./notice.tsx";
import { Card } from "./page.tsx";
import { WaitNotice } from "./run-notices.tsx";

/** What a stopped thread needs in order to continue: answers, a timer or signal, or only a go-ahead. */
export function PendingInput({
  thread,
  state,
  isOutdated,
  isOnRunPage = false,
}: {
  isOnRunPage?: boolean;
  /** Set while `state` is being fetched again. */
  isOutdated: boolean;
  thread: Thread;
  state: Pick<ThreadState, "interrupts" | "next" | "checkpointId">;
}): ReactNode {
  const { threadId, lastRunId, status } = thread;
  const run = useRun(lastRunId);
  const contextForm = useRef<HTMLFormElement>(null);
  const waiting = run.data?.waiting?.reason === "answer" ? undefined : run.data?.waiting;
  const { mayWrite } = usePermissions();
  const readRequest = () => ({ threadId, runId: lastRunId, options: toRunOptions(readFields(contextForm.current)) });
  const isHidden = status === "busy" || run.isLoading;
  const hasCards = !state.interrupts.every(isChildWait);
  const canContinue = !waiting && state.interrupts.length === 0 && state.next.length > 0;
  const proceed = (fields: Fields) =>
    sendOnce({
      identity: ["continue", threadId, fields],
      title: `Continue the thread ${threadId}`,
      async prepare() {
        // A breakpoint has no ID to name, so an outdated dialog would pass the next one too.
        const { checkpointId } = (await client.getState({ threadId })).state!;
        if (checkpointId !== state.checkpointId)
          throw new Error("Someone has already continued or changed this thread.");
        return randomId(threadId);
      },
      send: (runId) =>
        client.resume({ threadId, options: { ...toRunOptions(fields), runId, whenBusy: WhenBusy.REJECT } }),
    });
  const continueButton = (
    <ActionDialog label="Continue" title="Continue this thread?" confirm="Start run" action={proceed}>
      <p>The run continues from the thread's current checkpoint.</p>
      <NewContextField />
    </ActionDialog>
  );
  return (
    // Hidden instead of removed, so that what the user has typed outlasts a refused answer, and the answers to other questions.
    <div style={{ display: isHidden ? "none" : "contents" }}>
      {run.data?.parentRunId && !isOnRunPage && (
        <Notice tone="info" title="Child run">
          Started by <IdLink page="runs" id={run.data.parentRunId} />
        </Notice>
      )}
      {(!hasCards || waiting?.reason === "child" || waiting?.reason === "deadline") && <WaitNotice waiting={waiting} />}
      <InterruptCards
        interrupts={state.interrupts}
        readRequest={readRequest}
        isOutdated={isOutdated || isHidden}
        rejection={run.data?.rejection}
      />
      {mayWrite && state.interrupts.some(isQuestion) && (
        <details className="other-context">
          <summary className="muted">Answer with another context</summary>
          <form className="padded" ref={contextForm}>
            <NewContextField />
          </form>
        </details>
      )}
      {canContinue && <Card title={`Stopped before ${[...new Set(state.next)].join(", ")}`} actions={continueButton} />}
    </div>
  );
}
