/** The formulas by which releases 0.1 to 0.6 derived slots and keys under positional replay. Stored data depends on each. */
import { hashJson } from "../../../run/request/metadata.ts";
import { stringifyTagged } from "../../../storage/checkpoint/codec/state-codec.ts";
import { hash } from "../../../util/string-hash.ts";
import { hashArguments } from "../../records/calls/stored-call.ts";
import type { TaskAttempt } from "../../scope/task-attempt.ts";
import type { CallRequest } from "../identity/call-request.ts";

/** A position, with a "+" for each call that it has made way for, or a label. */
export function isOldTaskSlot(slot: string): boolean {
  return /^(?:\d+\+*|id-[0-9a-f]{24})$/.test(slot);
}

/** Returns the slot of a call with an `id`. */
export function labelOf({ kind, name, args }: Pick<CallRequest, "kind" | "name" | "args">, id: string): string {
  const signal = kind === "wait" && name === "waitForSignal" ? String(args[0]) : "";
  return `id-${hashJson([kind, name, signal, id], 24)}`;
}

/** Hashes a call's name and arguments within a sequence of positions. Returns undefined if it has no serializable arguments. */
export function contentOf(sequenceId: string, { name, args }: CallRequest): string | undefined {
  const argumentHash = args.length > 0 ? hashArguments(args) : "";
  return argumentHash ? hash(`${sequenceId}/${name}/${argumentHash}`) : undefined;
}

/** Returns the key of a call in the child log. Equal calls shared it, and were numbered unless they started a child with an `id`. */
export function childKeyOf(attempt: TaskAttempt, request: CallRequest): { key: string; isNumbered: boolean } {
  const { name, args, id, context, series = [] } = request;
  const taskKey = hashJson([attempt.firstTaskId, attempt.options.task.isErrorHandler === true], 16);
  const keyOf = (...parts: readonly string[]) => hashJson([taskKey, ...parts], 24);
  const [method, ...target] = series;
  if (method !== "child") return { key: keyOf(name === "signalChild" ? "signal" : name, ...target), isNumbered: true };
  if (id !== undefined) return { key: keyOf(...target, id), isNumbered: false };
  const input = [stringifyTagged(args[0], "input"), context ? stringifyTagged(context, "context") : ""];
  return { key: keyOf("start", ...target, ...input), isNumbered: true };
}

/** Returns the key of the child that a retry started in place of this one. */
export function replacementKeyOf(childKey: string): string {
  return hashJson([childKey, "retry"], 24);
}
