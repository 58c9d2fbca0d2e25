/**
 * The text that a cancelled run had streamed, stored as a pending write on the checkpoint where it stopped. A new checkpoint
 * would give the unfinished tasks new IDs, so that continuing the run would repeat their finished work. Readers show the
 * messages, the next input or state update commits them, and continuing the run withdraws them.
 */
import { decodeValue, encodeValue } from "../codec/state-codec.ts";
import type { StoredCheckpoint, TaskWrites } from "../saver.ts";

export interface StoppedMessage extends Values {
  readonly id: string;
}

type Values = Readonly<Record<string, unknown>>;

/** Sorts after the writes of tasks and Commands. */
const path = "~stopped";

/** The write has the format of a pending Command, which native graphs apply when they load it. */
export function buildStoppedWrite(
  checkpointId: string,
  runId: string,
  messages: readonly StoppedMessage[],
): TaskWrites {
  const data = encodeValue([[["messages", messages]], [], []], "messages");
  return { ns: "", checkpointId, taskId: `${checkpointId}||${stoppedCommandId(runId)}`, path, kind: "done", data };
}

export function stoppedCommandId(runId: string): string {
  return `${runId}${path}`;
}

export function isStoppedWrite(write: TaskWrites): boolean {
  return write.path === path;
}

export function readStoppedMessages(writes: readonly TaskWrites[]): readonly StoppedMessage[] {
  return writes.filter(isStoppedWrite).flatMap(({ data }) => {
    const [updates] = decodeValue(data) as [[channel: string, messages: StoppedMessage[]][]];
    return updates.flatMap(([, messages]) => messages);
  });
}

/** Appends the messages for a reader that has none of the graph's reducers. */
export function withStoppedMessages(values: Values, { writes }: StoredCheckpoint): Values {
  const { messages } = values;
  const stopped = readStoppedMessages(writes);
  if (stopped.length === 0 || !Array.isArray(messages)) return values;
  const added = stopped.filter(({ id }) => !messages.some((message) => message?.id === id));
  return { ...values, messages: [...messages, ...added] };
}
