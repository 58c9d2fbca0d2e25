/** Maps the claims of a verified ID token to a name, permissions, a tenant and a residency rule. */
import type { JWTPayload } from "jose";
import { AgentmaticError, checkNames, invalid, type OptionNames } from "../../../src/errors.ts";
import type { Grant } from "../../../src/run/auth/grant.ts";
import { readClaim, readRestrictions, requireClaim } from "./jwt.ts";

/**
 * Names the claims of an ID token. Dots select a nested claim, as in `realm_access.roles`, unless a claim has the whole
 * name. A token that lacks a claim that is named here is rejected.
 */
export interface OidcClaims {
  /** The name in logs and answers. Default: `email` if the provider has verified it, or else `sub`. */
  readonly subject?: string;
  /** The person's roles or groups. Default: `roles`. */
  readonly roles?: string;
  /** The person's tenant, or `*` for all tenants. Default: `tenant`, which may be absent. */
  readonly tenant?: string;
  /** The zones or regions of the person's work, or `*` for any. Default: `residency`, which may be absent. */
  readonly residency?: string;
}

/** The permissions of each role or group, such as `{ support: ["read", "run"] }`. */
export type OidcRoles = Readonly<Record<string, readonly ("read" | "run")[]>>;

const claimNames: OptionNames<OidcClaims> = { subject: true, roles: true, tenant: true, residency: true };
const permissions = ["read", "run"] as const;
const defaultRoles: OidcRoles = { "agentmatic:read": ["read"], "agentmatic:run": ["run"] };

/** Throws `InvalidArgument` for invalid options. The returned function throws `Unauthenticated`. */
export function createClaimMapper(
  claims: OidcClaims | undefined,
  roles: OidcRoles | undefined,
): (payload: JWTPayload) => Grant {
  const named = claims ?? {};
  checkMapping(named, roles ?? defaultRoles);
  const permissionsByRole = new Map(Object.entries(roles ?? defaultRoles));
  return (payload) => {
    const subject = named.subject === undefined ? defaultSubject(payload) : requireClaim(payload, named.subject);
    if (typeof subject !== "string" || subject === "")
      throw rejected(`the "${named.subject ?? "sub"}" claim must be a non-empty string.`);
    // `scope` is never read, because the client chooses it. A string is one role: "not support" must grant nothing.
    const held = [readClaim(payload, named.roles ?? "roles")].flat();
    const granted = held.flatMap((role) => permissionsByRole.get(role as string) ?? []);
    const actions = permissions.filter((permission) => granted.includes(permission));
    if (actions.length === 0)
      throw new AgentmaticError(
        "Unauthenticated",
        `"${subject}" has no role in the "${named.roles ?? "roles"}" claim that grants access. Ask an administrator for one.`,
        { details: { reason: "no-role" } },
      );
    return { subject, actions, ...readRestrictions(payload, named) };
  };
}

function checkMapping(claims: OidcClaims, roles: OidcRoles): void {
  checkNames("oidc.claims.", claims, claimNames);
  for (const [field, name] of Object.entries(claims))
    if (name !== undefined && (typeof name !== "string" || name === ""))
      throw invalid(`oidc.claims.${field}`, "must be the name of a claim");
  for (const [role, granted] of Object.entries(roles))
    if (!Array.isArray(granted) || granted.length === 0 || !granted.every((name) => permissions.includes(name)))
      throw invalid("oidc.roles", `"${role}" must have the permission "read", "run" or both`);
}

/** At some providers a person can enter any address, and could then answer in a colleague's name. */
function defaultSubject({ email, email_verified, sub }: JWTPayload): unknown {
  return email_verified === true && email ? email : sub;
}

function rejected(problem: string): AgentmaticError {
  return new AgentmaticError("Unauthenticated", `Invalid ID token: ${problem}`, {
    details: { reason: "invalid-claim" },
  });
}
