import type { JsonValue } from "@bufbuild/protobuf";
import { type ReactNode, useRef } from "react";
import { client } from "../api/client.ts";
import { type Thread, type ThreadState, toValue } from "../api/messages.ts";
import { useRun } from "../api/queries.ts";
import { ActionDialog } from "./action-dialog.tsx";
import { NewContextField, toRunOptions } from "./context-fields.tsx";
import { readFields } from "./form.tsx";
import { InterruptCards, isChildWait, isQuestion } from "./interrupt-card.tsx";
import { IdLink } from "./labels.tsx";
import { Notice } from "./notice.tsx";
import { Card } from "./page.tsx";
import { WaitNotice } from "./run-notices.tsx";

const maxKeyChars = 200;

/** What a stopped thread needs in order to continue: answers, a timer or signal, or only a go-ahead. */
export function PendingInput({
  thread,
  state,
  isOnRunPage = false,
}: {
  isOnRunPage?: boolean;
  thread: Thread;
  state: Pick<ThreadState, "interrupts" | "next">;
}): ReactNode {
  const { threadId, lastRunId, status } = thread;
  const run = useRun(lastRunId);
  const contextForm = useRef<HTMLFormElement>(null);
  const waiting = run.data?.waiting?.reason === "answer" ? undefined : run.data?.waiting;
  if (status === "busy" || run.isLoading) return null;
  const resume = (answers: JsonValue) =>
    client.resume({ threadId, answer: toValue(answers), options: toRunOptions(readFields(contextForm.current)) });
  // The key keeps a second click, or an outdated page, from sending a signal that a later wait would take.
  const signal = (name: string, payload: JsonValue, interruptId: string) =>
    client.signal({ threadId, name, payload: toValue(payload), idempotencyKey: interruptId.slice(-maxKeyChars) });
  const hasCards = !state.interrupts.every(isChildWait);
  const canContinue = !waiting && state.interrupts.length === 0 && state.next.length > 0;
  const continueButton = (
    <ActionDialog
      label="Continue"
      title="Continue this thread?"
      confirm="Start run"
      action={(fields) => client.resume({ threadId, options: toRunOptions(fields) })}
    >
      <p>The run continues from the thread's current checkpoint.</p>
      <NewContextField />
    </ActionDialog>
  );
  return (
    <>
      {run.data?.parentRunId && !isOnRunPage && (
        <Notice tone="info" title="Child run">
          Started by <IdLink page="runs" id={run.data.parentRunId} />
        </Notice>
      )}
      {(!hasCards || waiting?.reason === "child" || waiting?.reason === "deadline") && <WaitNotice waiting={waiting} />}
      {run.data?.rejection && state.interrupts.length > 0 && (
        <Notice tone="bad" title="The last answer was rejected">
          {run.data.rejection.message}
        </Notice>
      )}
      <InterruptCards interrupts={state.interrupts} resume={resume} signal={signal} />
      {state.interrupts.some(isQuestion) && (
        <details className="other-context">
          <summary className="muted">Answer with another context</summary>
          <form className="padded" ref={contextForm}>
            <NewContextField />
          </form>
        </details>
      )}
      {canContinue && <Card title={`Stopped before ${[...new Set(state.next)].join(", ")}`} actions={continueButton} />}
    </>
  );
}
