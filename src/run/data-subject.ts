/** Decides whether a record belongs to the tenant or person that an erasure or export names. */
import { invalid } from "../errors.ts";
import { withoutZone } from "./ids.ts";
import { checkTenant, type Owned, ownerFields, tenantOf } from "./owner.ts";
import { hashJson } from "./request/metadata.ts";

/**
 * Whose data to erase or export.
 *
 * - `{ tenant }`: everything in the tenant.
 * - `{ tenant, user }`: one person in the tenant. `caller` may stand for `user`.
 * - `{ user }`: one person outside all tenants.
 * - `{ caller }`: the same, and also every record with that `caller`, which may be a tenant or a service.
 */
export type DataSubject =
  | { readonly tenant: string }
  | { readonly caller: string; readonly tenant?: string }
  | { readonly user: string; readonly tenant?: string };

const hashDigits = 32;

/**
 * Returns the keys that select a subject's records.
 *
 * @throws `InvalidArgument` for an invalid name. A field that is present but undefined counts as one, because a missing
 * user ID must not select the whole tenant.
 */
export function keysOfSubject(subject: DataSubject): string[] {
  const given: Owned = subject ?? {};
  for (const [field, name] of Object.entries(given)) {
    if (!(ownerFields as readonly string[]).includes(field))
      throw invalid(field, "is not one of tenant, user and caller");
    if (typeof name !== "string" || name === "") throw invalid(field, "must be a non-empty string");
  }
  const { caller, user, tenant = user && caller } = given;
  if (tenant !== undefined) checkTenant("tenant", tenant);
  if (user !== undefined) return [userKey(tenant, user)];
  if (tenant !== undefined) return [caller === undefined ? `tenant ${tenant}` : userKey(tenant, caller)];
  if (caller !== undefined) return [`caller ${caller}`, userKey(undefined, caller)];
  throw invalid("caller", "must be a non-empty string, unless tenant or user is given");
}

/** Returns the keys of every subject that a record belongs to. `id` is its thread's ID, or else its own. */
export function keysOfOwner(owner: Owned, id: string): string[] {
  const { caller, user } = owner;
  const stated = tenantOf(owner);
  // Releases before 0.3 named a tenant only as the caller.
  const tenant = owner.tenant === undefined ? caller : stated;
  const keys = [caller && `caller ${caller}`, tenant && `tenant ${tenant}`, user && userKey(stated, user)];
  // An operator may act for a person on a tenant's thread without naming the tenant.
  const [home, person] = [stated ?? tenantPrefixOf(id), user ?? caller];
  if (home && person && person !== home) keys.push(userKey(home, person));
  return [...new Set(keys)].filter((key): key is string => Boolean(key));
}

/** Lets erasure find a record that must not contain names. */
export function hashSubjectKey(key: string): string {
  return hashJson(key, hashDigits);
}

/** Returns the part of an ID that would be its tenant's name. Any ID may contain a slash, so this alone proves nothing. */
export function tenantPrefixOf(id: string): string | undefined {
  // The key of a private memory has a hash of its user after the tenant.
  return /^([^/]*?)(?:~[0-9a-f]{32})?\//.exec(withoutZone(id))?.[1] || undefined;
}

function userKey(tenant: string | undefined, user: string): string {
  return `user ${tenant ?? ""}/${user}`;
}
