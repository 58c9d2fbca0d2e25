/** Serves a coordinator's runs API as a fetch handler, inside an existing web server. */

import { AgentmaticError } from "../../../src/errors.ts";
import type { RunsApi } from "../../../src/run/api/runs-api.ts";
import { readAccessOption } from "../../../src/run/auth/grant.ts";
import { requiredActions } from "../../../src/run/auth/permissions.ts";
import { type Principal, unauthenticatedError } from "../../../src/run/auth/principal.ts";
import { clientApiPath } from "../../../src/sdk/url-client/protocol.ts";
import { createRunsApp } from "../../../src/server/http/create-runs-app.ts";
import { toErrorResponse } from "../../../src/server/http/error-response.ts";
import { withHttpGuard } from "../../../src/server/http/http-guard.ts";
import { prometheusContentType } from "../../../src/server/http/routes/health-and-metrics-routes.ts";
import { withBasePath } from "../../../src/server/http/strip-base-path.ts";
import { rpcFetch } from "../../../src/server/rpc/fetch-handler.ts";
import { runRoutes } from "../../../src/server/rpc/runs/routes.ts";
import { identifyPrincipal, RegionBoundary } from "../../host/auth/caller-authorization.ts";
import { endCallsOnRevocation } from "../../host/auth/end-calls-on-revocation.ts";
import { logCallError } from "../../host/logging/log-call-error.ts";
import { isConsolePath, serveConsoleFile } from "../../host/server/web-console-files.ts";
import { clientApiFetch } from "./client-api-fetch-handler.ts";
import { checkRunsFetchOptions, type RunsFetchOptions } from "./runs-fetch-options.ts";
import type { ServedRuns } from "./runs-server-dependencies.ts";

/**
 * Returns a fetch handler that serves the runs API over Connect, gRPC-web, and JSON with server-sent events.
 * Starts the coordinator's schedule and webhook pollers, which run until it is closed.
 *
 * @throws `InvalidArgument` for an invalid option, or without `access`.
 * @example
 * const agents = runsFetch(coordinator, { basePath: "/agents", access });
 * hono.all("/agents/*", (context) => agents(context.req.raw));
 */
export function runsFetch(coordinator: ServedRuns, options: RunsFetchOptions): (request: Request) => Promise<Response> {
  checkRunsFetchOptions({ ...options });
  return createRunsFetch(coordinator, { ...options });
}

/** With `renderMetrics`, the handler also serves `/metrics`. */
export function createRunsFetch(
  coordinator: ServedRuns,
  { access: accessOption, basePath, origins, hosts, console, ...options }: RunsFetchOptions,
  renderMetrics?: () => Promise<string>,
): (request: Request) => Promise<Response> {
  const access = readAccessOption(accessOption);
  const { runs, ports, saver, enforcer } = coordinator;
  coordinator.startBackgroundJobs?.();
  const onError = (thrown: unknown) => logCallError(ports.logger, "service", thrown);
  const createHandlers = (api: RunsApi, accessError?: unknown) => {
    const rpc = rpcFetch(runRoutes(api, { ...options, onError }), accessError);
    const app = createRunsApp(api, { ...options, timers: ports.timers, onError });
    return async (request: Request) =>
      (await rpc(request)) ?? (accessError ? toErrorResponse(accessError) : await app.fetch(request));
  };
  const unrestricted = createHandlers(runs);
  const boundary = new RegionBoundary(saver, enforcer);
  const clientApi = clientApiFetch(coordinator, { access, ...options });
  const authorizeAndServe = async (request: Request) => {
    const { headers, method, url } = request;
    if (console && isConsolePath(new URL(url).pathname)) return await serveConsoleFile(request);
    if (new URL(url).pathname.startsWith(`${clientApiPath}/`)) return await clientApi(request);
    let handle = unrestricted;
    try {
      const needed = requiredActions(method, new URL(url).pathname, headers.get("accept"));
      const principal = await identifyPrincipal({ access, resolveRegion: boundary.resolveRegion }, headers, needed);
      if (renderMetrics && method === "GET" && new URL(url).pathname === "/metrics")
        return await serveMetrics(principal, renderMetrics);
      if (access || principal.resolvedRegion !== undefined || principal.callingRule) {
        const allowed = boundary.restrictRuns(runs, principal, ports.ids);
        handle = createHandlers(endCallsOnRevocation(allowed, principal.reauthorize, ports.timers));
      }
    } catch (thrown) {
      handle = createHandlers(runs, thrown ?? unauthenticatedError());
    }
    return await handle(request);
  };
  return withHttpGuard({ origins, hosts }, withBasePath(basePath, authorizeAndServe));
}

async function serveMetrics({ tenant }: Principal, render: () => Promise<string>): Promise<Response> {
  if (tenant !== undefined)
    throw new AgentmaticError("PermissionDenied", "Metrics cover all tenants. Use credentials without a tenant.");
  return new Response(await render(), {
    headers: { "content-type": prometheusContentType, "cache-control": "no-store" },
  });
}
