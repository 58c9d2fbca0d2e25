import { type ReactNode, useId, useState } from "react";
import { client } from "../api/client.ts";
import { fromValue, isObject, toValue } from "../api/messages.ts";
import { useThreadState } from "../api/queries.ts";
import { ActionDialog } from "./action-dialog.tsx";
import { type Fields, parseJsonOrText, TextField } from "./form.tsx";

export function SignalDialog({ threadId }: { threadId: string }): ReactNode {
  const send = async ({ name, payload, idempotencyKey }: Fields) => {
    const value = toValue(payload ? parseJsonOrText(payload) : null);
    const { duplicate } = await client.signal({ threadId, name, payload: value, idempotencyKey });
    if (duplicate) throw new Error("The thread has already received this signal. Change the key to send another.");
  };
  return (
    <ActionDialog label="Signal" title="Send a signal" confirm="Send signal" disabled={!threadId} action={send}>
      <p>The thread keeps the signal until a node waits for its name.</p>
      <SignalFields threadId={threadId} />
    </ActionDialog>
  );
}

function SignalFields({ threadId }: { threadId: string }): ReactNode {
  const listId = useId();
  // Confirming again after a lost response must not send a second signal. `randomUUID` would need HTTPS.
  const [key] = useState(() => crypto.getRandomValues(new BigUint64Array(1))[0]!.toString(36));
  const awaited = (useThreadState({ threadId }).data?.interrupts ?? [])
    .map(({ value, valueJson }) => fromValue(value, valueJson))
    .flatMap((value) => (isObject(value) && value.type === "signal" ? String(value.name) : []));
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
      <TextField label="Idempotency key" name="idempotencyKey" defaultValue={key} required />
    </>
  );
}
