import { importGraph } from "../../../run/lifecycle/claim-only-runs.ts";
import { type Owned, type Owner, ownerOf } from "../../../run/owner.ts";
import { isObject } from "../../../run/request/field-validators.ts";
import type { RunSpec } from "../../../run/run-record.ts";
import { decodeValue } from "../codec/state-codec.ts";

/**
 * Returns the callers whose data a run added to its thread, for erasure and export. An import run reports the callers
 * of the original thread.
 */
export function callersOf({ graph, input, caller }: RunSpec): readonly string[] {
  if (graph.name !== importGraph.name) return caller === undefined ? [] : [caller];
  const callers = (decodeValue(input) as { readonly callers?: unknown } | null)?.callers;
  return Array.isArray(callers) ? callers : [];
}

/** Returns everyone whose data a run added to its thread. An import or a fork adds that of the source thread's owners. */
export function ownersOf(spec: RunSpec): Owner[] {
  const { graph, settings, user, caller } = spec;
  const inherited = inheritedOwnersOf(spec);
  if (graph.name === importGraph.name)
    return inherited.length > 0 ? inherited : callersOf(spec).map((caller) => ({ caller }));
  const context = settings && caller && !user ? decodeFields(settings).context : undefined;
  return distinctOwners([withAuthenticatedUser(spec, context), ...inherited]);
}

/** Returns the source thread's owners that an import or a fork recorded in its input. */
export function inheritedOwnersOf({ kind, input }: RunSpec): Owner[] {
  const owners = kind === "update" ? decodeFields(input).owners : undefined;
  return Array.isArray(owners) ? owners.filter(isObject) : [];
}

/** Release 0.2 recorded a tenant's LangGraph user only in the graph's context, under a key that clients cannot set. */
export function withAuthenticatedUser(owner: Owned, context: unknown): Owned {
  if (owner.user || !isObject(context)) return owner;
  const hosted = context.__langgraph__;
  const user = (isObject(hosted) && isObject(hosted.configurable) ? hosted.configurable : context)
    .langgraph_auth_user_id;
  if (typeof user !== "string") return owner;
  return { ...ownerOf(owner), user, ...(user === owner.caller && { tenant: "" }) };
}

/** Drops repeated and empty owners, and sorts the rest so that equal lists encode equally. */
export function distinctOwners(owners: readonly Owned[]): Owner[] {
  const named = owners.filter(({ caller, user, tenant }) => caller || user || tenant);
  return [...new Set(named.map((owner) => JSON.stringify(ownerOf(owner))))].sort().map((text) => JSON.parse(text));
}

type Fields = Readonly<Record<string, unknown>>;

/** A client may submit bytes that do not decode. They name no user, and must not stop an erasure. */
function decodeFields(bytes: Uint8Array): Fields {
  try {
    const value = decodeValue(bytes);
    return isObject(value) ? value : {};
  } catch {
    return {};
  }
}
