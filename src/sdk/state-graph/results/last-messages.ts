import { invalid } from "../../../errors.ts";
import { checkCount, checkObject } from "../../../run/request/field-validators.ts";

/**
 * Returns the last `count` messages of a state in a new array, oldest first, or all of them if there are fewer.
 * `channel` defaults to "messages". Throws `InvalidArgument` if `count` is invalid or the channel is not an array.
 */
export function lastMessages<M>(state: { readonly messages: readonly M[] }, count: number): M[];
export function lastMessages<Name extends string, State extends Readonly<Record<Name, readonly unknown[]>>>(
  state: State,
  count: number,
  channel: Name,
): State[Name][number][];
export function lastMessages(state: Readonly<Record<string, unknown>>, count: number, channel = "messages"): unknown[] {
  checkObject("state", state);
  checkCount("count", count, 0, Number.MAX_SAFE_INTEGER);
  const messages = state[channel];
  if (!Array.isArray(messages)) throw invalid(`state.${channel}`, "must be a list of messages");
  return messages.slice(Math.max(0, messages.length - count));
}
