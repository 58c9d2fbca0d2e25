/** Serves a coordinator's runs API on its own port. */

import type { Access } from "../../src/auth/grant.ts";
import { requiredActions } from "../../src/auth/route-permissions.ts";
import { checkNames, invalid, type OptionNames } from "../../src/errors.ts";
import { type CorsOptions, withCors } from "../../src/http/cors.ts";
import { toErrorResponse } from "../../src/http/error-response.ts";
import { createRunsApp, type RunsAppOptions } from "../../src/http/run-routes.ts";
import { withBasePath } from "../../src/http/strip-base-path.ts";
import type { Ports } from "../../src/ports.ts";
import { regionHeader } from "../../src/residency/cross-zone/redacted-runs-api.ts";
import { rpcFetch } from "../../src/rpc/fetch-handler.ts";
import { runRoutes } from "../../src/rpc/runs/routes.ts";
import type { RunsApi } from "../../src/run/runs-api.ts";
import { authenticateCaller, RegionBoundary, unauthenticatedError } from "../host/auth/caller-authorization.ts";
import { revocableRuns } from "../host/auth/end-calls-on-revocation.ts";
import { checkTls, type TlsOptions } from "../host/auth/tls.ts";
import { logCallError } from "../host/logging/log-call-error.ts";
import { type Address, parseAddress } from "../host/network/address.ts";
import type { Handlers, MountOptions } from "../host/server/request-listener.ts";
import { listen, type PortLimits } from "../host/server/rpc-server.ts";
import { isConsolePath, serveConsoleFile } from "../host/server/web-console-files.ts";
import { yieldToIo } from "../host/server/yield-to-io.ts";
import { type ServedRuns, startBackgroundJobs } from "./runs-server-dependencies.ts";

/** Options for `serveRuns`. */
export interface ServeRunsOptions extends CorsOptions, MountOptions, Pick<RunsAppOptions, "contextOf"> {
  /** `HOST:PORT`; port 0 takes a free one. */
  readonly listen: string;
  /** With `ca`, clients must present a certificate from that CA. Default: plaintext. */
  readonly tls?: TlsOptions;
  /**
   * Authenticates requests: `tokenAccess`, `jwtAccess` or a custom function. Default: anyone who can reach the port has
   * full access.
   */
  readonly access?: Access;
  readonly coordinator: ServedRuns;
  /** Resource limits for the port. */
  readonly limits?: PortLimits;
  /**
   * Serves the web console at `/console`. On a loopback address without `access` or `tls`, the port then accepts only
   * loopback names in the Host header. Default: false.
   */
  readonly console?: boolean;
}

const serveNames: OptionNames<ServeRunsOptions> = {
  listen: true,
  tls: true,
  access: true,
  coordinator: true,
  limits: true,
  mounts: true,
  console: true,
  origins: true,
  contextOf: true,
};

/** A listening server for the runs API, returned by `serveRuns`. */
export interface RunsServer {
  /** The bound address, including the assigned port. */
  readonly address: Address;
  /** Stops the server, giving in-flight calls `graceMs` (default 0) to finish. The coordinator stays open. */
  close(options?: { graceMs?: number }): Promise<void>;
}

/**
 * Serves the runs API on one port over gRPC, gRPC-web, Connect, and JSON with server-sent events.
 *
 * @throws `InvalidArgument` for an invalid option, or `FailedPrecondition` if the address cannot be bound.
 *
 * @example
 * const server = await serveRuns({ listen: "127.0.0.1:9095", coordinator });
 */
export async function serveRuns(options: ServeRunsOptions): Promise<RunsServer> {
  checkNames("", options, serveNames);
  const { listen: address, tls, access, coordinator, limits, origins, console, mounts, ...appOptions } = options;
  const badPath = Object.keys(mounts ?? {}).find((path) => !/^\/[\w.-]+$/.test(path));
  if (badPath !== undefined) throw invalid("mounts", `"${badPath}" must be a top-level path, such as "/langgraph"`);
  if (tls) checkTls(tls, "server");
  const { runs, ports, saver, enforcer = coordinator.binder } = coordinator;
  const boundary = new RegionBoundary(saver, enforcer);
  const { clock, logger, timers } = ports;
  const onError = errorLogger(ports);
  const createHandlers = (api: RunsApi): Handlers => {
    const app = createRunsApp(api, { ...appOptions, timers, onError });
    return { routes: runRoutes(api, { ...appOptions, onError, turn: yieldToIo, clock }), fallback: app.fetch };
  };
  startBackgroundJobs(coordinator);
  return await listen({
    ...limits,
    address: parseAddress("listen", address),
    tls,
    access,
    origins,
    mounts,
    console,
    ...createHandlers(runs),
    handlersFor: (caller) => createHandlers(boundary.restrictRuns(runs, caller, ports.ids)),
    resolveRegion: boundary.resolveRegion,
    logger,
  });
}

export interface RunsFetchOptions extends CorsOptions, Pick<RunsAppOptions, "contextOf"> {
  /** The path that the handler is served under, such as `/api/agents`. Default: the root. */
  readonly basePath?: string;
  /** Serves the web console at `/console` under `basePath`. Default: false. */
  readonly console?: boolean;
  /** Authenticates requests, as in `serveRuns`. Default: every request has full access. */
  readonly access?: Access;
}

const fetchNames: OptionNames<RunsFetchOptions> = {
  basePath: true,
  console: true,
  origins: true,
  access: true,
  contextOf: true,
};

/**
 * Returns a fetch handler that serves the runs API over Connect, gRPC-web, and JSON with server-sent events.
 * Starts the coordinator's schedule and webhook pollers, which run until it is closed.
 *
 * @throws `InvalidArgument` for an invalid option.
 * @example
 * const agents = runsFetch(coordinator, { basePath: "/agents" });
 * app.all("/agents/*", (context) => agents(context.req.raw));
 */
export function runsFetch(
  coordinator: ServedRuns,
  { access, basePath, origins, console, ...options }: RunsFetchOptions = {},
): (request: Request) => Promise<Response> {
  checkNames("", options, fetchNames);
  const { runs, ports, saver, enforcer = coordinator.binder } = coordinator;
  startBackgroundJobs(coordinator);
  const onError = errorLogger(ports);
  const createHandlers = (api: RunsApi, accessError?: unknown) => {
    const rpc = rpcFetch(runRoutes(api, { ...options, onError }), accessError);
    const app = createRunsApp(api, { ...options, timers: ports.timers, onError });
    return async (request: Request) =>
      (await rpc(request)) ?? (accessError ? toErrorResponse(accessError) : await app.fetch(request));
  };
  const unrestricted = createHandlers(runs);
  const boundary = new RegionBoundary(saver, enforcer);
  const authorizeAndServe = async (request: Request) => {
    const { headers, method, url } = request;
    if (console && isConsolePath(new URL(url).pathname)) return await serveConsoleFile(request);
    const region = headers.get(regionHeader);
    let handle = unrestricted;
    try {
      const needed = requiredActions(method, new URL(url).pathname, headers.get("accept"));
      const caller = access && (await authenticateCaller(access, headers, needed));
      const resolvedRegion = region === null ? undefined : await boundary.resolveRegion(region);
      if (caller || resolvedRegion !== undefined) {
        const allowed = boundary.restrictRuns(runs, { ...caller, resolvedRegion }, ports.ids);
        handle = createHandlers(revocableRuns(allowed, caller?.reauthorize, ports.timers));
      }
    } catch (thrown) {
      handle = createHandlers(runs, thrown ?? unauthenticatedError());
    }
    return await handle(request);
  };
  return withCors(origins, withBasePath(basePath, authorizeAndServe));
}

function errorLogger({ logger }: Ports): (thrown: unknown) => void {
  return (thrown) => logCallError(logger, "service", thrown);
}
