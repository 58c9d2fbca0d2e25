import { type ReactNode, useId } from "react";
import { useThreadState } from "../../api/queries.ts";
import { sendSignal, signalOf } from "../../api/send-signal.ts";
import { type Fields, parseJsonOrText, TextField } from "../form.tsx";
import { useFirst } from "../use-first.ts";
import { ActionDialog } from "./action-dialog.tsx";

export function SignalDialog({ threadId, runId }: { threadId: string; runId: string }): ReactNode {
  const send = ({ name = "", payload }: Fields) =>
    sendSignal({ threadId, runId }, { name, value: payload ? parseJsonOrText(payload) : null });
  return (
    <ActionDialog label="Signal" title="Send a signal" confirm="Send signal" disabled={!runId} action={send}>
      <p>The run keeps the signal until it waits for that name.</p>
      <SignalFields threadId={threadId} />
    </ActionDialog>
  );
}

function SignalFields({ threadId }: { threadId: string }): ReactNode {
  const listId = useId();
  // With a revision of its own, the dialog never starts from the state that an earlier one has cached.
  const interrupts = useFirst(useThreadState({ threadId }, listId).data?.interrupts) ?? [];
  const awaited = interrupts.flatMap((each) => signalOf(each) ?? []);
  return (
    <>
      <TextField label="Name" name="name" list={listId} defaultValue={awaited[0]} required />
      <datalist id={listId}>
        {[...new Set(awaited)].map((name) => (
          <option key={name} value={name} />
        ))}
      </datalist>
      <label className="field">
        Payload
        <textarea className="mono" name="payload" rows={4} spellCheck={false} placeholder="Text or JSON" />
      </label>
    </>
  );
}
