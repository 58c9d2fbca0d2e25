/** Sends a signal to a run, from the form of its open wait or from the Signal dialog. */
import type { JsonValue } from "@bufbuild/protobuf";
import { client } from "./client.ts";
import { fromValue, type Interrupt, isObject, type Run, RunStatus, toValue } from "./messages.ts";
import { postOutcome } from "./outcomes.ts";
import { type AnswerRequest, deliverAnswer } from "./send-answer.ts";
import { randomId, sendOnce } from "./send-once.ts";

export interface Signal {
  readonly name: string;
  readonly value: JsonValue;
  /** The wait that it must end. Default: an open wait for this name, or else the run's next one. */
  readonly interruptId?: string;
}

/** Resolves with the run if the signal has ended an open wait. */
export function sendSignal(request: AnswerRequest, { name, value, interruptId }: Signal): Promise<Run | undefined> {
  const { threadId, runId } = request;
  return sendOnce({
    // After a lost response, the run may already wait for the next signal of this name.
    identity: ["signal", runId, name, value],
    title: `Send the signal ${name}`,
    runId,
    prepare: async () => ({ id: randomId(threadId), waitId: interruptId ?? (await findOpenWait(request, name)) }),
    async send({ id, waitId }) {
      // Only the worker has the wait's schema, and it tells the sender of an answer what is wrong.
      if (waitId) return await deliverAnswer(id, request, { interruptId: waitId, value, title: `Signal ${name}` });
      const { duplicate } = await client.signal({ threadId, runId, name, payload: toValue(value), idempotencyKey: id });
      const title = duplicate ? `Your first try had already stored the signal ${name}` : `The signal ${name} is stored`;
      const text = "When the run waits for it, the timeline says whether it was received, or discarded as invalid.";
      postOutcome({ id, runId, tone: "info", title, text });
      return undefined;
    },
  });
}

/** Returns the name of the signal that an interrupt waits for, if any. */
export function signalOf({ value, valueJson }: Interrupt): string | undefined {
  const wait = fromValue(value, valueJson);
  return isObject(wait) && wait.type === "signal" && typeof wait.name === "string" ? wait.name : undefined;
}

async function findOpenWait({ threadId, runId }: AnswerRequest, name: string): Promise<string | undefined> {
  if ((await client.get({ runId })).run?.status !== RunStatus.INTERRUPTED) return undefined;
  return (await client.getState({ threadId })).state!.interrupts.find((each) => signalOf(each) === name)?.id;
}
