/**
 * Decides what the readers of a run see of its error. A library's error can hold a whole database row or a service's response, so only
 * the application's own code gets all fields: replays, parents, cleanup handlers, `onRunEnd`, and the caller of `invoke` or `result`.
 */

import { type ErrorCause, type ErrorValue, maxErrorChars, shortenText } from "../errors.ts";
import { removeLikelyKeys } from "./secrets/client-keys.ts";
import { removeQuotedValues } from "./secrets/remove-quoted-values.ts";

/** Marks an object that stands for an instance in the state and events of a durable agent. */
export const instanceTag = "agentmatic.instance";

interface SafeErrorFields {
  readonly name: unknown;
  readonly message: string;
  readonly code?: string | number;
  readonly status?: number;
}

interface RunErrors {
  readonly error?: ErrorValue | undefined;
  readonly rejection?: ErrorValue | undefined;
}

/** Returns the message of `thrown` for readers, logs and spans: without quoted values, without keys, and shortened. */
export function toSafeMessage(message: string, thrown: unknown): string {
  // The rest of the limit is left for the locations and the advice that the engine adds.
  return shortenText(removeLikelyKeys(removeQuotedValues(message), thrown), maxErrorChars / 2);
}

/** Keeps only the fields that any reader of the run may see. The messages are filtered again, because release 0.8 stored them whole. */
export function toSafeError({ code, message, details, cause }: ErrorValue, withStacks = true): ErrorValue {
  return {
    code,
    message: shortenText(removeQuotedValues(message), maxErrorChars),
    ...(details && { details }),
    ...(cause && { cause: toSafeCause(cause, withStacks) }),
  };
}

/** Applies `toSafeError` to the errors of a run's view or snapshot. */
export function withSafeErrors<Run extends RunErrors>(run: Run, withStacks = true): Run {
  const { error, rejection } = run;
  return {
    ...run,
    ...(error && { error: toSafeError(error, withStacks) }),
    ...(rejection && { rejection: toSafeError(rejection, withStacks) }),
  };
}

/** Also removes stack traces. They show the server's files, so tenants and end users do not get them. */
export function withoutStacks<Run extends RunErrors>(run: Run): Run {
  return withSafeErrors(run, false);
}

/** Returns the safe fields of an error that is part of a state, an output or an event, and undefined for any other object. */
export function findSafeErrorFields(value: object): SafeErrorFields | undefined {
  const stored = value as { readonly [instanceTag]?: unknown; readonly error?: { readonly fields?: object } };
  const error =
    value instanceof Error ? value : stored[instanceTag] === "error" && { ...stored.error?.fields, ...stored.error };
  if (!error) return undefined;
  const { name, message, code, status } = error as Readonly<Record<string, unknown>>;
  return {
    name,
    message: removeQuotedValues(String(message)),
    ...((typeof code === "string" || typeof code === "number") && { code }),
    ...(typeof status === "number" && { status }),
  };
}

/** Keeps only the safe fields of each error inside a decoded state, output or event. Returns `value` itself if it has no error. */
export function withSafeErrorValues(value: unknown): unknown {
  if (typeof value !== "object" || value === null) return value;
  const safe = findSafeErrorFields(value);
  if (safe) {
    const { name, message, ...fields } = safe;
    if (value instanceof Error) return Object.assign(new Error(message), { name }, fields);
    return { ...value, error: { class: "Error", name, message, fields }, fields: {} };
  }
  if (value instanceof Map || value instanceof Set) {
    const items = [...value];
    const replaced = withSafeErrorValues(items) as [unknown, unknown][];
    if (replaced === items) return value;
    return value instanceof Map ? new Map(replaced) : new Set(replaced);
  }
  if (ArrayBuffer.isView(value)) return value;
  let copy: object | undefined;
  for (const [key, item] of Object.entries(value)) {
    const replaced = withSafeErrorValues(item);
    if (Object.is(replaced, item)) continue;
    copy ??= Array.isArray(value) ? [...value] : { ...value };
    Reflect.set(copy, key, replaced);
  }
  return copy ?? value;
}

function toSafeCause({ name, message, code, status, stack, cause }: ErrorCause, withStacks: boolean): ErrorCause {
  const safeMessage = removeQuotedValues(message);
  return {
    name,
    message: safeMessage,
    ...(code !== undefined && { code }),
    ...(status !== undefined && { status }),
    ...(withStacks && stack !== undefined && { stack: stack.replace(message, () => safeMessage) }),
    ...(cause && { cause: toSafeCause(cause, withStacks) }),
  };
}
