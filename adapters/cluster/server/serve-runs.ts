/** Serves a coordinator's runs API on its own port. */

import { checkNames, invalid, type OptionNames } from "../../../src/errors.ts";
import type { RunsApi } from "../../../src/run/api/runs-api.ts";
import { type Access, readAccessOption } from "../../../src/run/auth/grant.ts";
import { checkBooleanOptions } from "../../../src/run/request/field-validators.ts";
import { clientApiPath } from "../../../src/sdk/url-client/protocol.ts";
import { createRunsApp, type RunsAppOptions } from "../../../src/server/http/create-runs-app.ts";
import type { HttpGuardOptions } from "../../../src/server/http/http-guard.ts";
import { runRoutes } from "../../../src/server/rpc/runs/routes.ts";
import { RegionBoundary } from "../../host/auth/caller-authorization.ts";
import { createOidcSignIn, type OidcOptions, requireSignIn } from "../../host/auth/oidc-sign-in.ts";
import { exposureOf } from "../../host/auth/port-exposure.ts";
import { checkTls, type TlsOptions } from "../../host/auth/tls.ts";
import { logCallError } from "../../host/logging/log-call-error.ts";
import { logOperatorActions } from "../../host/logging/log-operator-actions.ts";
import { type Address, parseAddress } from "../../host/network/address.ts";
import type { Handlers, MountOptions } from "../../host/server/request-listener.ts";
import { listen, type PortLimits } from "../../host/server/rpc-server.ts";
import { yieldToIo } from "../../host/server/yield-to-io.ts";
import { clientApiFetch } from "./client-api-fetch-handler.ts";
import type { ServedRuns } from "./runs-server-dependencies.ts";

/** Options for `serveRuns`. */
export interface ServeRunsOptions extends HttpGuardOptions, MountOptions, Pick<RunsAppOptions, "contextOf"> {
  /** `HOST:PORT`; port 0 takes a free one. */
  readonly listen: string;
  /** With `ca`, clients must present a certificate from that CA. Default: plaintext. */
  readonly tls?: TlsOptions;
  /**
   * Authenticates requests: `tokenAccess`, `jwtAccess` or a custom function. `open` gives every request full access. Required if
   * other machines can reach the port, unless `tls.ca` or `oidc` is set. Without it, a plaintext loopback port accepts only
   * loopback names in the Host header.
   */
  readonly access?: Access | "open";
  /** The coordinator whose runs API is served. */
  readonly coordinator: ServedRuns;
  /** Resource limits for the port. */
  readonly limits?: PortLimits;
  /** Serves the web console at `/console`. Default: false. */
  readonly console?: boolean;
  /**
   * Lets staff sign in through an OpenID Connect provider, and logs every change through the runs API with who made it.
   * Other callers then need credentials that `access` accepts. Default: no sign-in.
   */
  readonly oidc?: OidcOptions | undefined;
}

const serveNames: OptionNames<ServeRunsOptions> = {
  listen: true,
  tls: true,
  access: true,
  coordinator: true,
  limits: true,
  mounts: true,
  probes: true,
  console: true,
  oidc: true,
  origins: true,
  hosts: true,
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
  checkBooleanOptions(options, ["console"]);
  const { listen: address, tls, coordinator, limits, origins, hosts, console, oidc, ...rest } = options;
  const { access: accessOption, mounts, probes, ...appOptions } = rest;
  const bound = parseAddress("listen", address);
  const needsAccess = !oidc && exposureOf(bound.host, tls) === "network";
  const access = readAccessOption(needsAccess ? accessOption : (accessOption ?? "open")) ?? (oidc && requireSignIn);
  const badPath = Object.keys(mounts ?? {}).find((path) => !/^\/[\w.-]+$/.test(path));
  if (badPath !== undefined) throw invalid("mounts", `"${badPath}" must be a top-level path, such as "/langgraph"`);
  if (tls) checkTls(tls, "server");
  const { runs, ports, saver, enforcer } = coordinator;
  const boundary = new RegionBoundary(saver, enforcer);
  const { clock, logger, timers } = ports;
  const onError = (thrown: unknown) => logCallError(ports.logger, "service", thrown);
  const createHandlers = (api: RunsApi): Handlers => {
    const app = createRunsApp(api, { ...appOptions, timers, onError });
    return { routes: runRoutes(api, { ...appOptions, onError, turn: yieldToIo, clock }), fallback: app.fetch };
  };
  // Only the runs API accepts a sign-in, so that no change by a signed-in person can bypass the log.
  const signIn = oidc && createOidcSignIn(oidc, access ?? requireSignIn, logger);
  coordinator.startBackgroundJobs?.();
  return await listen({
    ...limits,
    address: bound,
    tls,
    access: signIn?.access ?? accessOption,
    origins,
    hosts,
    mounts: { [clientApiPath]: clientApiFetch(coordinator, { access, origins, ...appOptions }), ...mounts },
    probes,
    console,
    oidcSettings: signIn?.consoleSettings,
    recordsSubjects: signIn !== undefined,
    ...createHandlers(runs),
    handlersFor: (principal) => {
      const restricted = boundary.restrictRuns(runs, principal, ports.ids);
      return createHandlers(signIn ? logOperatorActions(restricted, principal, logger) : restricted);
    },
    resolveRegion: boundary.resolveRegion,
    logger,
  });
}
