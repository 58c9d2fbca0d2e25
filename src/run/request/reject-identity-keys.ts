/**
 * Graphs trust `langgraph_auth_user` and its sibling keys, because only the LangGraph API sets them, after it has
 * authenticated the user. So remote callers of the runs API must not set them.
 */
import { invalid } from "../../errors.ts";
import { overrideMethods } from "../../util/override-methods.ts";
import type { NewRunOptions, RunsApi } from "../api/runs-api.ts";
import { hostedUpdateKey } from "../store/langgraph-thread-ids.ts";
import { isObject } from "./field-validators.ts";
import type { RunSettings } from "./run-settings.ts";

const identityKeyPrefix = "langgraph_auth_";

/** Applies `checkNoIdentity` to every call that takes run settings. The service checks encoded runs itself. */
export function rejectIdentityKeys(runs: RunsApi): RunsApi {
  const checked = <Request extends NewRunOptions>(request: Request, values?: unknown): Request => {
    checkNoIdentity(request.settings, values);
    return request;
  };
  return overrideMethods<RunsApi>(runs, {
    submit: async (request, signal) => await runs.submit(checked(request), signal),
    resume: async (request, signal) => await runs.resume(checked(request), signal),
    updateState: async (request, signal) => await runs.updateState(checked(request, request.values), signal),
    putSchedule: async (request, signal) => {
      checkNoIdentity(request.run?.settings);
      return await runs.putSchedule(request, signal);
    },
  });
}

/** Throws `InvalidArgument` if a run's settings, or the config in a hosted state update, contain an identity key. */
export function checkNoIdentity(settings: RunSettings | undefined, updateValues?: unknown): void {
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
