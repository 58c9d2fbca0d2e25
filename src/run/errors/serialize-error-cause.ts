/** Carries what a node threw to the run's caller, through the store and over the network. */

import { AgentmaticError, type ErrorCause, type ErrorValue, isErrorCode } from "../../errors.ts";
import { toSafeMessage } from "../../util/safe-error.ts";
import { decodeThrown, maxMessageChars } from "./copy/decode-thrown.ts";

/** A longer chain of causes is cut in the middle, keeping its outermost and innermost errors. */
export const maxCauses = 8;
const maxVisitedCauses = 256;
const maxFrames = 12;
const maxLineChars = 400;

/** Rebuilds a run's error. Its `cause` is `original` if the run executed in this process, and otherwise a copy. */
export function fromRunErrorValue(
  { code, message, details = {}, cause }: ErrorValue,
  original?: unknown,
): AgentmaticError {
  return pointStackAtCause(new AgentmaticError(code, message, { details, cause: original ?? reviveCause(cause) }));
}

/** Starts the error's stack with the line that threw its cause, for loggers that print only `stack`. */
export function pointStackAtCause(error: AgentmaticError): AgentmaticError {
  const origin = originOf(serializeCause(error.cause));
  if (origin) error.stack = formatStack(error.name, error.message, [origin, ...stackFrames(error)]);
  return error;
}

/** Returns the first stack frame outside dependencies and the runtime, such as `bill (/app/graph.ts:12:9)`. */
export function originOf(cause: ErrorCause | undefined): string | undefined {
  const frames = flattenCauses(cause).flatMap(stackFrames);
  return frames.find((frame) => !/node_modules|(^|[ (])(node|ext|native):/.test(frame)) ?? frames[0];
}

/** Returns the stack frames that have a source position. They contain no state, unlike the message. */
export function stackFrames({ message, stack = "" }: Pick<ErrorCause, "message" | "stack">): string[] {
  // A multi-line message may have lines that look like frames.
  const lines = (message.includes("\n") ? stack.replace(message, "") : stack).split("\n");
  return lines.flatMap((line) => /^\s+at (.*:\d+\)?)$/.exec(line)?.[1] ?? []);
}

/** Lists a chain of causes, outermost first. */
export function flattenCauses(outermost: ErrorCause | undefined): ErrorCause[] {
  if (!outermost) return [];
  const { cause, ...fields } = outermost;
  return [fields, ...flattenCauses(cause)];
}

/** Reverses `flattenCauses`. */
export function chainCauses(causes: readonly ErrorCause[]): ErrorCause | undefined {
  return causes.reduceRight<ErrorCause | undefined>((cause, outer) => (cause ? { ...outer, cause } : outer), undefined);
}

/** Describes a thrown value and its causes within fixed size limits. Never throws. */
export function serializeCause(thrown: unknown): ErrorCause | undefined {
  return chainCauses(listCauses(thrown).map(([, fields]) => fields));
}

/** Lists a thrown value and its causes, outermost first, each with its description. */
export function listCauses(thrown: unknown): [value: unknown, fields: ErrorCause][] {
  const causes = new Map<unknown, ErrorCause>();
  try {
    for (let next = thrown; next !== undefined && next !== null; next = (next as Error).cause) {
      if (causes.has(next) || causes.size === maxVisitedCauses) break;
      causes.set(next, copyFields(typeof next === "object" ? next : { message: String(next) }));
    }
  } catch {
    // A getter threw. The causes read so far are still useful.
  }
  return [...causes].toSpliced(maxCauses / 2, causes.size - maxCauses);
}

/** Copies only well-known fields. The errors of HTTP clients also hold request headers, including API keys. */
function copyFields(error: object): ErrorCause {
  const fields = error as Readonly<Record<string, unknown>>;
  const text = (key: string) => (typeof fields[key] === "string" ? fields[key] : "");
  // Subclasses inherit the name "Error" unless they set their own.
  const className = text("name") === "Error" && error instanceof Error ? error.constructor.name : "";
  const name = (text("name") || "Error").slice(0, maxLineChars);
  // `wrapNodeError` has filtered its messages already, and the names of their graphs and nodes must stay.
  const isFiltered = AgentmaticError.is(error, "NodeFailed") && "node" in error.details;
  const quoted = text("message");
  const message = (isFiltered ? quoted : toSafeMessage(quoted, error)).slice(0, maxMessageChars);
  const code = text("code").slice(0, maxLineChars);
  const status = [fields.status, fields.statusCode].find(isStatus);
  const frames = stackFrames({ message: quoted, stack: text("stack") })
    .slice(0, maxFrames)
    .map((frame) => frame.slice(-maxLineChars));
  return {
    name,
    message,
    ...(code === "" ? {} : { code }),
    ...(status === undefined ? {} : { status }),
    ...(frames.length === 0 ? {} : { stack: formatStack(className || name, message, frames) }),
  };
}

function isStatus(value: unknown): value is number {
  return typeof value === "number" && Number.isInteger(value) && value >= 0 && value < 1_000;
}

/** Rebuilds what was thrown. Without `encoded`, the result has only the safe fields. */
export function reviveCause(stored: ErrorCause | undefined): unknown {
  if (!stored) return undefined;
  const { name, message, stack = formatStack(name, message, []), cause, encoded, ...fields } = stored;
  const decoded = encoded === undefined ? undefined : decodeThrown(encoded, message);
  const error =
    decoded ??
    (name === "AgentmaticError" && isErrorCode(fields.code)
      ? new AgentmaticError(fields.code, message)
      : new Error(message));
  if (!(error instanceof Error)) return error;
  if (cause) Object.defineProperty(error, "cause", { value: reviveCause(cause), writable: true, configurable: true });
  const missing = Object.entries({ name, ...fields }).filter(([key]) => !decoded || !(key in error));
  return Object.assign(error, { stack }, Object.fromEntries(missing));
}

function formatStack(name: string, message: string, frames: readonly string[]): string {
  return [`${name}: ${message}`, ...frames].join("\n    at ");
}
