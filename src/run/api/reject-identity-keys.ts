/**
 * Graphs trust `langgraph_auth_user` and its sibling keys, because only the LangGraph API sets them, after it has
 * authenticated the user. So remote callers of the runs API must not set them. Nor may they read the user, which often
 * holds a bearer token for tools.
 */
import { invalid } from "../../errors.ts";
import { isObject, isPlainObject } from "../request/field-validators.ts";
import { hostedUpdateKey } from "../request/hosted-update-key.ts";
import type { RunSettings } from "../request/run-settings.ts";
import { runOptionsOf, withMiddleware } from "./middleware.ts";
import type { RunsApi, ScheduleView } from "./runs-api.ts";

export const identityKeyPrefix = "langgraph_auth_";
const authUserKey = "langgraph_auth_user";

/** Keeps remote callers from setting or reading an identity in run settings. The service checks encoded runs itself. */
export function rejectIdentityKeys(runs: RunsApi): Required<RunsApi> {
  const guarded = withMiddleware(runs, {
    request(call) {
      const options = runOptionsOf(call);
      if (options) checkNoIdentity(options.settings, call.request.values);
      return call.request;
    },
    results: { schedules: (schedules) => schedules.map(redactScheduledUser) },
  });
  // Workers redact events themselves, so tokens need not pass through another generator.
  return { ...guarded, join: (...args) => runs.join(...args) };
}

/** Reduces every `langgraph_auth_user` in plain data to its `identity`. Copies only the objects that contain one. */
export function redactAuthUser<Value>(value: Value, ancestors: readonly unknown[] = []): Value {
  if ((!Array.isArray(value) && !isPlainObject(value)) || ancestors.includes(value)) return value;
  let copy: Record<string, unknown> | undefined;
  for (const [key, child] of Object.entries(value)) {
    if (typeof child !== "object" || child === null) continue;
    const redacted = key === authUserKey ? { identity: child.identity } : redactAuthUser(child, [...ancestors, value]);
    if (redacted === child) continue;
    copy ??= (Array.isArray(value) ? [...value] : { ...value }) as Record<string, unknown>;
    copy[key] = redacted;
  }
  return (copy ?? value) as Value;
}

function redactScheduledUser(schedule: ScheduleView): ScheduleView {
  const { settings } = schedule.run;
  return settings ? { ...schedule, run: { ...schedule.run, settings: redactAuthUser(settings) } } : schedule;
}

/** Throws `InvalidArgument` if a run's settings, or the config in a hosted state update, contain an identity key. */
export function checkNoIdentity(settings: RunSettings | undefined, updateValues?: unknown): void {
  const overrides = (settings as { readonly contextOverrides?: unknown } | undefined)?.contextOverrides;
  if (isObject(overrides)) checkNoIdentity({ context: overrides });
  const client = settings?.context?.langgraph;
  const serialized = isObject(client) && client.modes ? [client.configurable, client.context, client.options] : [];
  if (isObject(updateValues)) serialized.push(updateValues[hostedUpdateKey]);
  const field = findIdentityKey([settings?.context, ...serialized.filter(Boolean).map(parseWireValue)]);
  if (field === undefined) return;
  throw invalid(
    field,
    "is reserved for the user that the LangGraph API has authenticated; use that API, or another key",
  );
}

/** Parses the `[type, text]` pair in which `fromLangGraph` sends its options. */
function parseWireValue(wire: unknown): unknown {
  try {
    const [, text] = wire as readonly unknown[];
    return JSON.parse(text as string);
  } catch {
    throw invalid("context", "contains LangGraph options that are not JSON text");
  }
}

/** Searches at every depth, because LangGraph's serializer unwraps nested objects. */
function findIdentityKey(pending: unknown[]): string | undefined {
  while (pending.length > 0) {
    const value = pending.pop();
    if (typeof value !== "object" || value === null || ArrayBuffer.isView(value)) continue;
    for (const [key, child] of Object.entries(value)) {
      if (key.startsWith(identityKeyPrefix)) return key;
      pending.push(child);
    }
  }
  return undefined;
}
