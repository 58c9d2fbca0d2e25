/** `whenBusy: "steer"` is stored as a held run with the setting `steering`, whose message the run ahead of it may take. */

import { invalid } from "../../errors.ts";
import { isObject } from "./field-validators.ts";

/** Returns the input's message if it is the only one, and is from the user. A durable agent's input also describes its `call`. */
export function onlyUserMessageOf(input: unknown): { readonly id?: string; readonly role: string } | undefined {
  if (!isObject(input) || Object.keys(input).some((name) => name !== "messages" && name !== "call")) return undefined;
  const [message, ...others] = [input.messages].flat();
  return others.length === 0 && isObject(message) && message.role === "user" ? (message as never) : undefined;
}

/** Throws `InvalidArgument` if no other run could take this one's input. */
export function checkSteeringRequest(input: unknown, fromCheckpointId: unknown, start: unknown): void {
  if (!onlyUserMessageOf(input))
    throw invalid("whenBusy", 'can be "steer" only if the input is one user message. Use "hold" for other input');
  if (fromCheckpointId !== undefined || start !== undefined)
    throw invalid("whenBusy", 'cannot be "steer" with checkpointId, startAt or delayMs. Use "hold"');
}
