/** The authorization model: a caller's identity, permissions and tenant. */
import { AgentmaticError, invalid } from "../../errors.ts";

/**
 * A permission that a caller can hold.
 *
 * - `read`: view runs, events, state and history.
 * - `run`: start, resume, cancel and update runs, and manage schedules.
 * - `work`: dispatch runs to workers, as coordinators and peers do.
 * - `admin`: join as a peer and change cluster membership.
 */
export type Action = "read" | "run" | "work" | "admin";

export const actions: readonly Action[] = ["read", "run", "work", "admin"];

/** The permissions and restrictions of an authenticated caller. */
export interface Grant {
  /** Identifies the caller in logs and records: a token's name or a JWT's subject. */
  readonly subject: string;
  readonly actions: readonly Action[];
  /** Restricts the caller to this tenant's runs and threads. By default the caller has access to all tenants. */
  readonly tenant?: string;
  /**
   * Zones or regions that the caller's new runs must stay in. A request can only narrow them. Unrestricted by default.
   */
  readonly residency?: readonly string[];
  /**
   * The end user who holds the credentials. Through the URL client they act only as this user, on this user's threads.
   * By default the caller is a backend, which vouches for the users that it names.
   */
  readonly user?: string;
  /** Further permissions that apply only through the URL client, which confines the caller to `user`. */
  readonly userActions?: readonly Action[];
}

/**
 * Authenticates a request by its headers. While a call stays open, it is called again with the same headers every two
 * seconds, so cache expensive lookups.
 *
 * @throws `Unauthenticated`, whose message the caller sees; `Unavailable` if the credentials cannot be checked now.
 */
export type Access = (headers: Headers) => Grant | Promise<Grant>;

/** Reads a server's `access` option, and returns undefined for `open`. Throws `InvalidArgument` if it is missing or invalid. */
export function readAccessOption(access: Access | "open" | undefined): Access | undefined {
  if (typeof access === "function") return access;
  if (access === "open") return undefined;
  throw invalid(
    "access",
    'is required, because callers can read and cancel every run. Pass tokenAccess() or jwtAccess(), or "open" to admit anyone.',
  );
}

/** Throws `InvalidArgument` unless `names` is a non-empty list of zone or region names. */
export function checkResidency(field: string, names: unknown): asserts names is readonly string[] {
  const usable = Array.isArray(names) && names.length > 0;
  if (usable && names.every((name) => typeof name === "string" && /^[\w.-]{1,64}$/.test(name))) return;
  throw invalid(field, "must be names of zones or regions");
}

/** Throws `PermissionDenied` unless the grant allows every required action. */
export function checkGrant({ subject, actions, tenant, residency }: Grant, needed: readonly Action[]): void {
  for (const action of needed) {
    const isGranted = actions.includes(action);
    // A caller that dispatches directly to workers could bypass its tenant and residency restrictions.
    const scopeAllows = (tenant === undefined && residency === undefined) || action === "read" || action === "run";
    if (isGranted && scopeAllows) continue;
    throw new AgentmaticError(
      "PermissionDenied",
      `"${subject}" does not have the "${action}" permission. Use credentials that grant it.`,
      { details: { action } },
    );
  }
}

/**
 * Reads the token from `authorization: Bearer …` (RFC 6750, section 2.1). Throws `Unauthenticated` if it is missing.
 */
export function readBearerToken(headers: Headers): string {
  const [, token] = /^bearer +(\S+) *$/i.exec(headers.get("authorization") ?? "") ?? [];
  if (token === undefined)
    throw new AgentmaticError(
      "Unauthenticated",
      "The request has no bearer token. Send one in the Authorization header.",
      { details: { reason: "missing-token" } },
    );
  return token;
}
