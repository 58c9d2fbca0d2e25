/** The stored form of a LangGraph task's pending writes. */
import { corruptDataError, type Envelope, unpackEnvelope } from "./multi-value-envelope.ts";

export interface WritesHeader {
  readonly taskId: string;
  readonly writes: readonly (readonly [index: number, channel: string])[];
}

/** @throws `DataLoss` if the bytes are corrupt. */
export function unpackWrites(data: Uint8Array): Envelope<WritesHeader> {
  const { head, values } = unpackEnvelope<WritesHeader>(data, "a task's writes");
  if (!isWritesHeader(head) || head.writes.length !== values.length) throw corruptDataError("a task's writes");
  return { head, values };
}

function isWritesHeader({ taskId, writes }: WritesHeader): boolean {
  if (typeof taskId !== "string" || !Array.isArray(writes)) return false;
  return writes.every(
    (write) => Array.isArray(write) && Number.isSafeInteger(write[0]) && typeof write[1] === "string",
  );
}
