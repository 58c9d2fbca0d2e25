import type { JsonValue } from "@bufbuild/protobuf";
import { type ReactNode, useId } from "react";
import { client } from "../api/client.ts";
import { fromValue, type Interrupt, isObject, RunStatus, toValue } from "../api/messages.ts";
import { postOutcome } from "../api/outcomes.ts";
import { useThreadState } from "../api/queries.ts";
import { sendAnswer } from "../api/send-answer.ts";
import { randomId, sendOnce } from "../api/send-once.ts";
import { ActionDialog } from "./action-dialog.tsx";
import { type Fields, parseJsonOrText, TextField } from "./form.tsx";

export function SignalDialog({ threadId, runId }: { threadId: string; runId: string }): ReactNode {
  const send = ({ name = "", payload }: Fields) => {
    const signal = { threadId, runId, name, value: payload ? parseJsonOrText(payload) : null };
    return sendOnce(["signal", signal], () => prepareSignal(signal));
  };
  return (
    <ActionDialog label="Signal" title="Send a signal" confirm="Send signal" disabled={!runId} action={send}>
      <p>The run keeps the signal until it waits for that name.</p>
      <SignalFields threadId={threadId} />
    </ActionDialog>
  );
}

interface Signal {
  readonly threadId: string;
  readonly runId: string;
  readonly name: string;
  readonly value: JsonValue;
}

async function prepareSignal({ threadId, runId, name, value }: Signal): Promise<() => Promise<unknown>> {
  const isWaiting = (await client.get({ runId })).run?.status === RunStatus.INTERRUPTED;
  const open = isWaiting ? (await client.getState({ threadId })).state!.interrupts : [];
  const wait = open.find((interrupt) => signalOf(interrupt) === name);
  // Only the worker has the wait's schema, and it tells the sender of an answer what is wrong.
  if (wait) return () => sendAnswer({ threadId, runId }, { interruptId: wait.id, value, title: `Signal ${name}` });
  const idempotencyKey = randomId();
  return async () => {
    const { duplicate } = await client.signal({ threadId, runId, name, payload: toValue(value), idempotencyKey });
    const title = duplicate ? `Your first try had already stored the signal ${name}` : `The signal ${name} is stored`;
    const text = "When the run waits for it, the timeline says whether it was received, or discarded as invalid.";
    postOutcome({ id: idempotencyKey, runId, tone: "info", title, text });
  };
}

function SignalFields({ threadId }: { threadId: string }): ReactNode {
  const listId = useId();
  const awaited = (useThreadState({ threadId }).data?.interrupts ?? []).flatMap((each) => signalOf(each) ?? []);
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

function signalOf({ value, valueJson }: Interrupt): string | undefined {
  const wait = fromValue(value, valueJson);
  return isObject(wait) && wait.type === "signal" ? String(wait.name) : undefined;
}
