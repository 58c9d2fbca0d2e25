/** Authenticates the calls of URL clients, and passes them to a coordinator. */

import { CoordinatorCore } from "../../../src/cluster/coordinator/coordinator-core.ts";
import { AgentmaticError } from "../../../src/errors.ts";
import { confineToContext } from "../../../src/run/api/confine-to-tenant.ts";
import type { ContextOf } from "../../../src/run/api/runs-api.ts";
import type { Access } from "../../../src/run/auth/grant.ts";
import { type Owned, overridingOwner } from "../../../src/run/owner.ts";
import { pickContextFields } from "../../../src/run/request/normalize-run-context.ts";
import { regionHeader, unknownRegion } from "../../../src/run/residency/cross-zone/redacted-runs-api.ts";
import { allowsReader } from "../../../src/run/residency/rule.ts";
import type { CallName } from "../../../src/sdk/url-client/protocol.ts";
import { ClientApi, callPermissions } from "../../../src/sdk/url-routes/client-api.ts";
import type { CorsOptions, FetchHandler } from "../../../src/server/http/cors.ts";
import { toErrorResponse } from "../../../src/server/http/error-response.ts";
import { withHttpGuard } from "../../../src/server/http/http-guard.ts";
import { storedIdFinder } from "../../../src/storage/search/find-stored-id.ts";
import { identifyPrincipal, RegionBoundary } from "../../host/auth/caller-authorization.ts";
import { logCallError } from "../../host/logging/log-call-error.ts";
import type { ServedRuns } from "./runs-server-dependencies.ts";

export interface ClientApiOptions extends CorsOptions {
  readonly access?: Access | undefined;
  readonly contextOf?: ContextOf | undefined;
}

export function clientApiFetch(served: ServedRuns, options: ClientApiOptions): FetchHandler {
  if (!(served instanceof CoordinatorCore)) {
    const text = "This server has no coordinator for URL clients. Connect to agentmatic serve, or pass a Coordinator.";
    return async () => toErrorResponse(new AgentmaticError("Unsupported", text));
  }
  const { saver, ports, enforcer, runs } = served;
  const onError = (thrown: unknown) => logCallError(ports.logger, "service", thrown);
  const { region, zones } = enforcer;
  const cancel = (runId: string, caller: Owned) => confineToContext(runs, caller).cancel(runId);
  const defaultRule = enforcer.withDefaultRule(undefined);
  const api = new ClientApi({
    runner: served,
    saver,
    ports,
    region,
    zones,
    findPlan: (name) => served.loadedPlans.find((plan) => plan.name === name),
    rules: enforcer,
    defaultRule,
    cancel,
    findStoredId: storedIdFinder(saver),
    onError,
  });
  const { resolveRegion } = new RegionBoundary(saver, enforcer);
  const sources = { access: options.access, resolveRegion, confinesUser: true };

  async function serve(request: Request): Promise<Response> {
    const { headers, method, url } = request;
    const name = new URL(url).pathname.split("/").at(-1) as CallName;
    const needed = method === "POST" ? callPermissions(name) : undefined;
    if (!needed)
      throw new AgentmaticError("NotFound", "This server does not know the URL client's call. Upgrade the server.");
    const principal = await identifyPrincipal(sources, headers, needed);
    if (principal.residency) served.checkCallerIsLocal?.(principal.residency);
    const context = overridingOwner(pickContextFields(await options.contextOf?.(headers)));
    const resolvedRegion =
      principal.resolvedRegion === ""
        ? await requireStoreZone(headers.get(regionHeader) ?? unknownRegion)
        : principal.resolvedRegion;
    return await api.serve(
      name,
      request,
      { ...principal, user: context.user ?? principal.user, resolvedRegion },
      context,
    );
  }

  /** The runs API gives a zone's state only to callers in the store's own region. A backend may be anywhere in the zone. */
  async function requireStoreZone(declared: string): Promise<string> {
    const storeZones = saver.zones ? [...saver.zones.keys()] : [(await saver.identity()).zone];
    const zone = storeZones.find((name) => name !== "" && allowsReader(enforcer.read({ regions: [name] })!, declared));
    if (zone !== undefined) return declared;
    const text = `The calling backend's region is ${declared.slice(0, 64)}, which is outside this server's residency zone. Run the backend inside it.`;
    throw new AgentmaticError("ResidencyViolation", text);
  }

  return withHttpGuard({ origins: options.origins }, (request) =>
    serve(request).catch((thrown: unknown) => {
      if (!AgentmaticError.is(thrown)) onError(thrown);
      return toErrorResponse(thrown);
    }),
  );
}
