import type { Saver } from "../../../src/storage/checkpoint/saver.ts";
import { decodeMessages } from "../../../src/storage/waits/messages/stored-messages.ts";

/** Returns the payloads of the signals that a thread has not consumed, oldest first. */
export async function listSignalPayloads(saver: Saver, threadId: string): Promise<unknown[]> {
  const messages = decodeMessages(await saver.waits.readMail(threadId));
  return messages.flatMap((message) => (message.type === "signal" ? [message.payload] : []));
}
