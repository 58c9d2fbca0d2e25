import type { JsonValue } from "@bufbuild/protobuf";
import { type ReactNode, useRef } from "react";
import { client } from "../api/client.ts";
import { isRejectedAnswer, type Thread, type ThreadState, toValue } from "../api/messages.ts";
import { useRun } from "../api/queries.ts";
import { sendAnswer } from "../api/run-chains.ts";
import { ActionDialog } from "./action-dialog.tsx";
import { NewContextField, toRunOptions } from "./context-fields.tsx";
import { readFields } from "./form.tsx";
import { InterruptCards, isChildWait } from "./interrupt-card.tsx";
import { IdLink } from "./labels.tsx";
import { Notice } from "./notice.tsx";
import { Card } from "./page.tsx";
import { WaitNotice } from "./run-notices.tsx";

/** What a stopped thread needs in order to continue: answers, a timer or signal, or only a go-ahead. */
export function PendingInput({
  thread,
  state,
}: {
  thread: Thread;
  state: Pick<ThreadState, "interrupts" | "next">;
}): ReactNode {
  const { threadId, lastRunId, status } = thread;
  const run = useRun(lastRunId);
  const contextForm = useRef<HTMLFormElement>(null);
  const waiting = run.data?.waiting;
  if (status === "busy" || run.isLoading) return null;
  const resume = (answers: JsonValue) =>
    sendAnswer({ threadId, answer: toValue(answers), options: toRunOptions(readFields(contextForm.current)) });
  const canContinue = !waiting && state.interrupts.length === 0 && state.next.length > 0;
  const continueButton = (
    <ActionDialog
      label="Continue"
      title="Continue this thread?"
      confirm="Start run"
      action={(fields) => client.resume({ threadId, options: toRunOptions(fields) })}
    >
      <p>A new run starts from the thread's current checkpoint.</p>
      <NewContextField />
    </ActionDialog>
  );
  return (
    <>
      {run.data?.parentRunId && (
        <Notice tone="info" title="Child run">
          Started by <IdLink page="runs" id={run.data.parentRunId} />
        </Notice>
      )}
      <WaitNotice waiting={waiting} />
      {run.data && isRejectedAnswer(run.data) && state.interrupts.length > 0 && (
        <Notice tone="bad" title="The last answer was rejected">
          {run.data.error?.message}
        </Notice>
      )}
      <InterruptCards interrupts={state.interrupts} resume={resume} />
      {!state.interrupts.every(isChildWait) && (
        <details className="card">
          <summary>Answer with another context</summary>
          <form className="padded" ref={contextForm}>
            <NewContextField />
          </form>
        </details>
      )}
      {canContinue && <Card title={`Stopped before ${[...new Set(state.next)].join(", ")}`} actions={continueButton} />}
    </>
  );
}
