/** Tells the service which tenant a server has established for its caller, and keeps that caller from all other data. */

import { AgentmaticError } from "../../errors.ts";
import { checkId, hasTenantPrefix } from "../ids.ts";
import { checkTenant, namedTenant, type Owned, resolveTenant } from "../owner.ts";
import type { ChildView } from "./child-runs-api.ts";
import { type Call, withMiddleware } from "./middleware.ts";
import type { RunsApi, ScheduleView } from "./runs-api.ts";

type IdKind = "runId" | "threadId" | "scheduleId";

/** Names the tenant to which a server has confined the call that it forwards. It can only narrow what the sender may reach. */
export const forwardedTenantHeader = "agentmatic-forwarded-tenant";

/** Resolves with true if the ID is in use for another tenant, or for none. */
export type IsForeignId = (kind: IdKind, id: string, tenant: string) => Promise<boolean>;

/** Confines `runs` to the tenant that a server's `contextOf` has named, if any. Unlike with a token, IDs stay as they are. */
export function confineToContext<Runs extends RunsApi>(runs: Runs, context: Owned): Runs | Required<RunsApi> {
  const tenant = resolveTenant({ context });
  return tenant === undefined ? runs : confineToTenant(runs, tenant);
}

/** Makes every call for `tenant`. Of two such wrappers, the one nearer to the service decides. */
export function confineToTenant(runs: RunsApi, tenant: string): Required<RunsApi> {
  return withMiddleware(runs, {
    request: ({ request }) => ({ ...request, confinedTo: tenant }),
    results: {
      children: (page) => ({ ...page, children: page.children.map((child) => hideIfForeign(child, tenant)) }),
    },
  });
}

/**
 * Returns the tenant of a forwarded call, if it has one.
 *
 * @param established The tenant of the sender's credentials, or that of this server's `contextOf`.
 * @throws `PermissionDenied` if the two differ, because all the sender's tenants would then share one tenant's data.
 */
export function readForwardedTenant(headers: Headers, established: string | undefined): string | undefined {
  const tenant = headers.get(forwardedTenantHeader);
  if (tenant === null) return undefined;
  checkTenant("tenant", tenant);
  if (established === undefined || established === tenant) return tenant;
  const text =
    "A tenant cannot forward another tenant's calls. Give the forwarding server credentials without a tenant.";
  throw new AgentmaticError("PermissionDenied", text);
}

/** `ctx.submit` can start a run for another tenant than its caller's. */
function hideIfForeign(child: ChildView, tenant: string): ChildView {
  if (child.tenant === undefined || child.tenant === tenant) return child;
  const { graph, detached } = child;
  const status = child.runId === "" ? child.status : "accepted";
  return { runId: "", graph, status, detached, childCount: 0, problem: "It is for another tenant." };
}

/**
 * Throws `NotFound` if a confined call names what its tenant does not own, or `AlreadyExists` if the call would create that. A listing
 * filters its results instead.
 */
export async function checkTenantAccess(isForeign: IsForeignId, { name, operation, request }: Call): Promise<void> {
  const { confinedTo: tenant } = request;
  const kind = operation.ids[0] as IdKind | undefined;
  if (tenant === undefined || kind === undefined || operation.tenancy === "partition") return;
  const isWrite = operation.content !== "none" && operation.content !== "json";
  const check = async (kind: IdKind, field: string, id: string | undefined) => {
    if (id === undefined || id === null) return;
    checkId(field, id);
    // A write claims its ID, which fails if another tenant has it. An ID with the tenant's prefix cannot be that of no tenant.
    if ((isWrite && hasTenantPrefix(id, tenant)) || !(await isForeign(kind, id, tenant))) return;
    const isCreation = name === "submit" || name === "createThread" || name === "putSchedule";
    const problem = isCreation
      ? "is in use outside this tenant. Make the ID unique among all tenants, for example with the tenant's name as a prefix"
      : `this tenant has no ${kind.slice(0, -"Id".length)} with this ID`;
    throw new AgentmaticError(isCreation ? "AlreadyExists" : "NotFound", `${field}: ${problem}.`, {
      details: { field },
    });
  };
  // A submission without a thread starts one under its run's ID.
  const field = name === "submit" ? (request.threadId ? "threadId" : "runId") : kind;
  await check(kind, field, request[field]);
  if (name === "putSchedule") await check("threadId", "run.threadId", request.run?.threadId);
}

/** Whether a caller that is confined to `tenant`, if to any, lists the schedule. */
export function isScheduleOfTenant({ scheduleId, run }: ScheduleView, tenant: string | undefined): boolean {
  if (tenant === undefined) return true;
  const named = namedTenant(run?.context ?? {});
  return named === undefined ? hasTenantPrefix(scheduleId, tenant) : named === tenant;
}
