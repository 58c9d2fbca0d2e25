/** Authenticates an edge worker's requests and routes them to the runs API, worker API, probes and metrics. */
import { Hono, type HonoRequest } from "hono";
import { AgentmaticError } from "../../src/errors.ts";
import type { RunsApi } from "../../src/run/api/runs-api.ts";
import { readAccessOption } from "../../src/run/auth/grant.ts";
import { requiredActions } from "../../src/run/auth/permissions.ts";
import { type Principal, unauthenticatedError } from "../../src/run/auth/principal.ts";
import { rethrowAsServiceError } from "../../src/run/errors/transient-store-errors.ts";
import { readQueueDepths } from "../../src/run/store/queue-depth-reports.ts";
import { metricNames } from "../../src/run/telemetry/metrics/metric-definitions.ts";
import type { PrometheusTextMetrics } from "../../src/run/telemetry/metrics/prometheus-text.ts";
import { type CorsRules, normalizeOrigin } from "../../src/server/http/cors.ts";
import { createRunsApp } from "../../src/server/http/create-runs-app.ts";
import { toErrorResponse } from "../../src/server/http/error-response.ts";
import { withHttpGuard } from "../../src/server/http/http-guard.ts";
import { createOperationsApp, type Health } from "../../src/server/http/routes/health-and-metrics-routes.ts";
import { outputToJson } from "../../src/server/runs-service/response-views.ts";
import { identifyPrincipal } from "../host/auth/caller-authorization.ts";
import { endCallsOnRevocation } from "../host/auth/end-calls-on-revocation.ts";
import { logCallError } from "../host/logging/log-call-error.ts";
import { edgePorts } from "./console-logger-ports.ts";
import type { EdgeWorkerOptions } from "./options.ts";
import type { RequestScopedCluster } from "./request-scoped-cluster.ts";

interface Bindings {
  readonly options: EdgeWorkerOptions;
  readonly scope: RequestScopedCluster;
}

const defaultChatPath = "/api/chat";
/** Vercel stops a function after 300 seconds by default. */
const defaultMaintenanceLimitMs = 280_000;

/** Vercel's cron jobs send GET. */
export function isMaintenanceRequest({ method, url }: Request): boolean {
  return (method === "GET" || method === "POST") && new URL(url).pathname === "/maintenance";
}

export function createHttpRoutes(metrics: PrometheusTextMetrics): Hono<{ Bindings: Bindings }> {
  return new Hono<{ Bindings: Bindings }>().all("*", ({ req, env }) => {
    const { hosts, origins, chat } = env.options;
    if (chat && `${req.path}/`.startsWith(`${chat.path ?? defaultChatPath}/`)) {
      const handle = async () => (await import("./serve-chat.ts")).serveChat(req.raw, chat, env.options, env.scope);
      // The chat handler answers CORS itself if it has its own `origins`.
      return withHttpGuard(
        { hosts, cors: chat.origins ? undefined : corsRules(origins), skipCsrf: true },
        handle,
      )(req.raw);
    }
    return withHttpGuard({ hosts, cors: corsRules(origins) }, () => serve(req, env, metrics))(req.raw);
  });
}

async function serve(req: HonoRequest, env: Bindings, metrics: PrometheusTextMetrics): Promise<Response> {
  const { options } = env;
  const { path } = req;
  if (path === "/healthz" || path === "/readyz") return await operationsApp(env, metrics).fetch(req.raw);
  let principal: Principal = { resolvedRegion: "" };
  let accessError: unknown;
  try {
    principal = await identifyCaller(req.raw, path, env);
  } catch (thrown) {
    accessError = thrown ?? unauthenticatedError();
  }
  const rpcResponse = path.startsWith("/agentmatic.v1.") && (await serveRpc(req, env, principal, accessError));
  if (rpcResponse) return rpcResponse;
  if (accessError) return toErrorResponse(accessError);
  if (isMaintenanceRequest(req.raw)) return await serveMaintenance(env);
  if (path === "/metrics") return await operationsApp(env, metrics).fetch(req.raw);
  const { ports = edgePorts } = options;
  return createRunsApp(runsForCaller(env, principal), { ...serviceOptions(options), timers: ports.timers }).fetch(
    req.raw,
  );
}

/** Responds only at the end, because most platforms freeze a function once it has responded. */
async function serveMaintenance({ options, scope }: Bindings): Promise<Response> {
  try {
    await scope.runMaintenance(options.maintenanceLimitMs ?? defaultMaintenanceLimitMs).catch(rethrowAsServiceError);
    return new Response(null, { status: 204, headers: { "cache-control": "no-store" } });
  } catch (thrown) {
    errorLogger(options, "service")(thrown);
    return toErrorResponse(thrown);
  }
}

/**
 * Throws `Unauthenticated` or `PermissionDenied`. Edge workers are public, so coordinator calls always require
 * authentication.
 */
async function identifyCaller(request: Request, path: string, { options, scope }: Bindings): Promise<Principal> {
  if (!options.access) {
    const text = "This edge worker serves only chat and probes until its `access` option is set.";
    throw new AgentmaticError("PermissionDenied", text);
  }
  const access = readAccessOption(options.access);
  const { method, headers } = request;
  const needed = isMaintenanceRequest(request)
    ? (["work"] as const)
    : requiredActions(method, path, headers.get("accept"));
  if (!access && needed.includes("work")) {
    const text = "This edge worker rejects coordinator and maintenance calls because its `access` is open.";
    throw new AgentmaticError("PermissionDenied", text);
  }
  const principal = await identifyPrincipal({ access, resolveRegion: scope.boundary.resolveRegion }, headers, needed);
  if (path !== "/metrics" || principal.tenant === undefined) return principal;
  throw new AgentmaticError("PermissionDenied", "/metrics is not available to callers restricted to a tenant.");
}

/** Returns undefined for an unknown method. Protobuf and Connect load on first use, since JSON clients need neither. */
async function serveRpc(
  { path, raw }: HonoRequest,
  env: Bindings,
  principal: Principal,
  accessError: unknown,
): Promise<Response | undefined> {
  const { rpcFetch, runRoutes, workerRoutes } = await import("./rpc-routes.ts");
  const { options, scope } = env;
  const routes = path.startsWith("/agentmatic.v1.WorkerService/")
    ? workerRoutes(scope.endpoint, { toJson: outputToJson, onError: errorLogger(options, "worker") })
    : runRoutes(runsForCaller(env, principal), serviceOptions(options));
  return await rpcFetch(routes, accessError)(raw);
}

function runsForCaller({ options, scope }: Bindings, principal: Principal): RunsApi {
  const { ports = edgePorts } = options;
  return endCallsOnRevocation(
    scope.boundary.restrictRuns(scope.runs.api, principal, ports.ids),
    principal.reauthorize,
    ports.timers,
  );
}

function serviceOptions(options: EdgeWorkerOptions) {
  const { contextOf } = options;
  return { ...(contextOf ? { contextOf } : {}), onError: errorLogger(options, "service") };
}

function operationsApp({ options, scope }: Bindings, metrics: PrometheusTextMetrics): Hono {
  const ready = async (): Promise<Health> => {
    try {
      await scope.ready();
      return { ok: true, reasons: [] };
    } catch (thrown) {
      return { ok: false, reasons: [`the store is unreachable (${AgentmaticError.from(thrown).code})`] };
    }
  };
  return createOperationsApp({
    health: () => ({ ok: true, reasons: [] }),
    ready,
    metrics: async () => {
      metrics.gauge(metricNames.queueDepth, await readQueueDepth(options.store, scope));
      return metrics.render();
    },
  });
}

/**
 * Returns the queue depth, or NaN if the store is unreachable, so that other metrics stay available during an outage.
 */
async function readQueueDepth(store: EdgeWorkerOptions["store"], scope: RequestScopedCluster): Promise<number> {
  try {
    await scope.ready();
    return (await readQueueDepths(store)).reduce((sum, { waiting }) => sum + waiting, 0);
  } catch {
    return Number.NaN;
  }
}

function errorLogger({ ports = edgePorts }: EdgeWorkerOptions, component: string): (thrown: unknown) => void {
  return (thrown) => logCallError(ports.logger, component, thrown);
}

/** Unlike other servers, an edge worker allows no cookies, and ignores an invalid origin instead of failing every request. */
function corsRules(origins: EdgeWorkerOptions["origins"] = []): CorsRules {
  const listed = [origins].flat().map((origin) => normalizeOrigin(origin) ?? origin);
  const matchOrigin = (origin: string) => (origins === "*" || listed.includes(origin) ? origin : undefined);
  return { matchOrigin, credentials: false, maxAgeSeconds: 3_600 };
}
