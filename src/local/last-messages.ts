import { lastOf } from "../engine/unread.ts";
import { invalid } from "../errors.ts";
import { checkCount, checkObject } from "../run/check.ts";

/**
 * The last `count` messages of a state, oldest first, in a new list; all where it has fewer. It costs the same however long the
 * conversation is, and is a plain list. `channel` is "messages" if not given. Throws
 * `InvalidArgument`, naming the field.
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
  const last = lastOf(state, channel, count);
  if (!last) throw invalid(`state.${channel}`, "must be a list of messages");
  return last;
}
