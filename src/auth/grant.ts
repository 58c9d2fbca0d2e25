/**
 * The authorization model: a caller's identity, permissions and tenant, and the permissions that each request requires.
 */
import { AgentmaticError } from "../errors.ts";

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
}

/**
 * Authenticates a request by its headers. While a call stays open, it is called again with the same headers every two
 * seconds, so cache expensive lookups.
 *
 * @throws `Unauthenticated`, whose message the caller sees; `Unavailable` if the credentials cannot be checked now.
 */
export type Access = (headers: Headers) => Grant | Promise<Grant>;

const readOnlyMethods: ReadonlySet<string> = new Set([
  ...["Wait", "Join", "Get", "List", "GetState", "GetHistory", "Threads", "Workers", "ListSchedules"],
  ...["SearchRuns", "SearchThreads", "GetThread", "GetItem", "SearchItems", "ListNamespaces"],
  ...["GetTimeline", "ListGraphs"],
]);
/** These routes only read. They use POST because their filters are JSON. */
const searchPaths: ReadonlySet<string> = new Set([
  "/runs/search",
  "/threads/search",
  "/store/items/search",
  "/store/namespaces",
]);
/** Health checks and reflection need no credentials. The whole path is matched, so `..` cannot reach another route. */
const publicPathPattern = /^\/grpc\.(health|reflection)\.[\w.]+\/\w+$/;

/** Returns the permissions that a request requires. An unknown path requires the strictest one for its service. */
export function requiredActions(method: string, path: string, accept?: string | null): readonly Action[] {
  if (publicPathPattern.test(path)) return [];
  const [, service, call = ""] = /^\/agentmatic\.v1\.(\w+)\/(\w+)$/.exec(path) ?? [];
  if (service === "WorkerService") return ["work"];
  // This stream multiplexes both Submit and Wait calls.
  if (service === "RunService" && call === "Converse") return ["run", "read"];
  if (service === "RunService") return [readOnlyMethods.has(call) ? "read" : "run"];
  if (service !== undefined) return ["admin"];
  // The response is the run's event stream, which contains the thread's state.
  if (method === "POST" && path === "/runs" && accept?.includes("text/event-stream")) return ["run", "read"];
  if (method === "POST" && searchPaths.has(path)) return ["read"];
  return [method === "GET" || method === "HEAD" ? "read" : "run"];
}

export function isReadOnly(needed: readonly Action[]): boolean {
  return needed.every((action) => action === "read");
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
