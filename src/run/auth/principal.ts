/** Who makes a request. Every server builds one principal per request, and serves the runs API as restricted to it. */

import { AgentmaticError } from "../../errors.ts";
import type { Ids } from "../../ports.ts";
import { overrideMethods } from "../../util/override-methods.ts";
import { withoutStacks } from "../../util/safe-error.ts";
import { mapRunViews, withMiddleware } from "../api/middleware.ts";
import type { RuledRuns, RunsApi } from "../api/runs-api.ts";
import { attributeRequest, type Identity } from "./attribute-request.ts";
import { type Access, type Action, checkGrant, checkResidency } from "./grant.ts";
import { type Permission, restrictToPermission } from "./permissions.ts";
import { type FindStoredId, scopeRunsToTenant } from "./tenant-isolation.ts";
import type { Reauthorize } from "./watch-credential-revocation.ts";

/** An absent field restricts nothing. */
export interface Principal extends Identity {
  /** Set if the principal may either read runs or control them, but not both. */
  readonly onlyPermission?: Permission | undefined;
  /** The zones or regions to which the principal's runs are restricted. */
  readonly residency?: readonly string[] | undefined;
  /** The rule of the run whose code sent the request. It narrows the rule for writes, and grants no reads. */
  readonly callingRule?: readonly string[] | undefined;
  /** The region that the principal reads from, as returned by `RegionBoundary.resolveRegion`. */
  readonly resolvedRegion?: string | undefined;
  /** Checks the request's credentials again. Absent if the server has no authentication. */
  readonly reauthorize?: Reauthorize | undefined;
}

/**
 * Authenticates a request and checks that it has the needed permissions. Throws `Unauthenticated`, `PermissionDenied`.
 *
 * @param confinesUser Whether the protocol confines the grant's `user` to their own threads. Only then do `userActions` count.
 */
export async function authenticate(
  access: Access,
  headers: Headers,
  needed: readonly Action[],
  confinesUser = false,
): Promise<Principal> {
  const authorizeNow = () => authorize(access, headers, needed, confinesUser);
  const principal = await authorizeNow();
  const reauthorize = async () => {
    if (restrictionsKey(await authorizeNow()) === restrictionsKey(principal)) return;
    throw new AgentmaticError(
      "PermissionDenied",
      "The caller's tenant, user, residency or permissions have changed. Reconnect to continue.",
    );
  };
  return { ...principal, reauthorize };
}

/** Equal for principals who get the same view of the runs. */
export function restrictionsKey({
  subject,
  tenant,
  user,
  onlyPermission,
  residency,
  callingRule,
  resolvedRegion,
}: Principal): string {
  return JSON.stringify([subject, tenant, user, onlyPermission, residency, callingRule, resolvedRegion]);
}

/** Applies a principal's residency rule, tenant and permissions. Throws `Unsupported` for a rule that `runs` cannot enforce. */
export function restrictToPrincipal(
  runs: RunsApi | RuledRuns,
  principal: Principal,
  ids: Ids,
  findStoredId?: FindStoredId,
): RunsApi {
  const { subject, tenant, user, onlyPermission, residency } = principal;
  let restricted = residency === undefined ? runs : applyResidencyRule(runs, residency);
  if (subject !== undefined) {
    const inner = restricted;
    // The LangGraph API and remote applications submit their answers as encoded runs.
    restricted = overrideMethods<RunsApi>(inner, {
      submit: (request, signal) => inner.submit(attributeRequest({ subject }, request), signal),
      resume: (request, signal) => inner.resume(attributeRequest({ subject }, request), signal),
    });
  }
  if (tenant !== undefined) restricted = scopeRunsToTenant(restricted, tenant, ids, findStoredId);
  if (tenant !== undefined || user !== undefined)
    restricted = withMiddleware(restricted, { results: mapRunViews(withoutStacks) });
  return onlyPermission ? restrictToPermission(restricted, onlyPermission) : restricted;
}

/** Credentials count as the backend's own if they have no tenant or user, and may start runs as well as read them. */
export function isBackend({ tenant, user, onlyPermission }: Principal): boolean {
  return tenant === undefined && user === undefined && onlyPermission === undefined;
}

export function unauthenticatedError(): AgentmaticError {
  return new AgentmaticError("Unauthenticated", "Authentication failed: the request has no valid credentials.");
}

async function authorize(
  access: Access,
  headers: Headers,
  needed: readonly Action[],
  confinesUser: boolean,
): Promise<Principal> {
  const grant = await access(headers);
  // A custom `Access` function may return nothing for an unknown caller.
  if (!grant) throw unauthenticatedError();
  const { subject, tenant, residency, userActions } = grant;
  const user = confinesUser ? grant.user : undefined;
  const actions = user !== undefined && userActions ? [...grant.actions, ...userActions] : grant.actions;
  checkGrant({ ...grant, actions }, needed);
  const hasBoth = actions.includes("read") && actions.includes("run");
  const onlyPermission = hasBoth ? undefined : needed.find((action) => action === "read" || action === "run");
  return { subject, tenant, user, residency, onlyPermission };
}

function applyResidencyRule(runs: RunsApi | RuledRuns, residency: readonly string[]): RunsApi {
  checkResidency("residency", residency);
  if ("under" in runs) return runs.under({ regions: residency });
  throw new AgentmaticError(
    "Unsupported",
    "residency: cannot enforce a rule on runs that a remote service manages. Configure the rule on that service.",
  );
}
