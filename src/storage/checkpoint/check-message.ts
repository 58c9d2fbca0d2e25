/** The checks that every saver makes before it stores a message. */

import { AgentmaticError, invalid } from "../../errors.ts";
import {
  maxUnconsumedBytes,
  maxUnconsumedMessages,
  type OutgoingMessage,
} from "../../run/store/wait-store-interface.ts";

const tokenPattern = /^[\w-]{1,64}$/;

/** Throws `InvalidArgument`. */
export function checkMessage(message: OutgoingMessage): void {
  for (const field of ["key", "topic"] as const)
    if (!tokenPattern.test(message[field])) throw invalid(field, 'must have 1 to 64 letters, digits, "-" or "_"');
  if (message.data.length === 0) throw invalid("data", "must not be empty");
}

/** Whether a thread with this many unconsumed messages and bytes may store the message. */
export function hasRoomFor({ data, ignoresLimits }: OutgoingMessage, count: number, bytes: number): boolean {
  return ignoresLimits === true || (count < maxUnconsumedMessages && bytes + data.length <= maxUnconsumedBytes);
}

export function mailIsFull(threadId: string): AgentmaticError {
  const text = `Thread ${threadId} has reached its limit of ${maxUnconsumedMessages} unconsumed signals or ${maxUnconsumedBytes} bytes. Send it again once the run has taken some.`;
  return new AgentmaticError("ResourceExhausted", text, { details: { limit: "signals" } });
}
