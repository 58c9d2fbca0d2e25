/** RPC routes, and a fetch handler for all other paths, as one request listener for node:http and node:http2. */

import type { IncomingMessage, ServerResponse } from "node:http";
import type { Http2ServerRequest, Http2ServerResponse } from "node:http2";
import {
  type ConnectRouter,
  createConnectRouter,
  createContextKey,
  createContextValues,
  type HandlerContext,
} from "@connectrpc/connect";
import type { Compression, UniversalHandler } from "@connectrpc/connect/protocol";
import {
  rejectInvalidNodeRequest,
  universalRequestFromNodeRequest,
  universalResponseToNodeResponse,
} from "@connectrpc/connect-node";
import { LRUCache } from "lru-cache";
import { AgentmaticError } from "../../../src/errors.ts";
import { type Logger, systemPorts } from "../../../src/ports.ts";
import { callingRuleHeader } from "../../../src/run/auth/calling-run.ts";
import { requiredActions } from "../../../src/run/auth/permissions.ts";
import { type Principal, restrictionsKey, unauthenticatedError } from "../../../src/run/auth/principal.ts";
import { type Reauthorize, watchRevocation } from "../../../src/run/auth/watch-credential-revocation.ts";
import { regionHeader } from "../../../src/run/residency/cross-zone/redacted-runs-api.ts";
import { toErrorResponse } from "../../../src/server/http/error-response.ts";
import { createHttpGuard, type GuardSettings, type HttpGuardOptions } from "../../../src/server/http/http-guard.ts";
import { toConnectError } from "../../../src/server/rpc/conversion/errors.ts";
import { alwaysReady, healthRoutes, type Readiness } from "../../../src/server/rpc/health-service.ts";
import { limitRequestValues } from "../../../src/server/rpc/limits/request-value-count-limit.ts";
import { reflectionRoutes } from "../../../src/server/rpc/reflection-service.ts";
import { withShortGrpcError } from "../../../src/server/rpc/shorten-grpc-error.ts";
import { withEarlyHeaders } from "../../../src/server/rpc/streams/open-streams-early.ts";
import { withUnaryHeartbeats } from "../../../src/server/rpc/unary-heartbeats.ts";
import { identifyPrincipal, type PrincipalSources } from "../auth/caller-authorization.ts";
import type { OidcConsoleSettings } from "../auth/oidc-console-settings.ts";
import { limitHttpBody, limitRpcBody } from "./body-quota-and-deadline.ts";
import { breakStreamQuietly } from "./break-stream-quietly.ts";
import type { CallLimiter, LimitedCall, RequestListener } from "./call-limiter.ts";
import { createFetchListener } from "./fetch-listener.ts";
import { createLimitedGzip } from "./gunzip-concurrency-limit.ts";
import { isConsolePath, serveConsoleFile } from "./web-console-files.ts";

export type Fetch = (request: Request) => Response | Promise<Response>;

/**
 * A Hono app's `fetch`. The request's signal aborts only on client disconnect, so server shutdown has a separate
 * signal.
 */
export type Fallback = (request: Request, env: { readonly shutdown: AbortSignal }) => Response | Promise<Response>;

/** The handlers served on a port. */
export interface Handlers {
  readonly routes: (router: ConnectRouter) => void;
  /** Answer the RPCs of a service that belongs on another port. Health checks and reflection do not list it. */
  readonly refusals?: readonly UniversalHandler[];
  /** Handles non-RPC requests. Default: respond with 404. */
  readonly fallback?: Fallback;
}

export interface MountOptions {
  /**
   * Fetch handlers by top-level path, such as `/langgraph`. They share the port's TLS, limits and `hosts`, but `access` and
   * `origins` do not apply to them: each must authenticate its own requests. Default: none.
   */
  readonly mounts?: Readonly<Record<string, Fetch>> | undefined;
  /**
   * Health checks by exact path. They get GET and HEAD requests without authentication.
   *
   * @internal
   */
  readonly probes?: Readonly<Record<string, Fetch>> | undefined;
}

export interface HandlerOptions extends Handlers, HttpGuardOptions, MountOptions, PrincipalSources {
  /**
   * Builds handlers for a caller restricted by tenant, residency, region or permissions. Without it, tenant- and
   * region-bound callers are rejected.
   */
  readonly handlersFor?: (principal: Principal) => Handlers;
  /** Serves the web console at `/console`. */
  readonly console?: boolean | undefined;
  /** Makes the console offer OpenID Connect sign-in. */
  readonly oidcSettings?: (() => Promise<OidcConsoleSettings>) | undefined;
  /** Gives `handlersFor` the subject of every call. Default: only that of calls that can carry an answer. */
  readonly recordsSubjects?: boolean;
  /** The status reported through `grpc.health.v1`. Default: always ready. */
  readonly readiness?: Readiness;
  /** Larger messages are rejected with `ResourceExhausted` before they are fully buffered. */
  readonly readMaxBytes: number;
  readonly logger: Logger;
  /** Aborts all in-flight streams. */
  readonly shutdown: AbortSignal;
  /** Tracks the deadline and memory quota of each call. */
  readonly calls: CallLimiter;
}

type Responder = (
  request: IncomingMessage | Http2ServerRequest,
  response: ServerResponse | Http2ServerResponse,
  access?: { readonly accessError?: unknown; readonly revoked?: AbortSignal | undefined },
) => void;

/**
 * Size of the per-caller handler cache. Each entry takes about 250 KB, and unauthenticated callers can declare any
 * region.
 */
const maxCachedCallers = 250;
/** Besides the two resume routes, the RPCs that submit encoded runs can carry an answer. */
const answerPaths = /\/resume$|RunService\/(?:Submit|Converse)$/i;
/** Time for a revoked call to send its error before its stream is reset. */
const revokedGraceMs = 1_000;
const accessErrorKey = createContextKey<unknown>(undefined);

/** Raises a pending access error before the body is read, but inside the router, which encodes it in the call's protocol. */
function throwAccessError({ values }: HandlerContext): void {
  const accessError = values.get(accessErrorKey);
  if (accessError) throw toConnectError(accessError);
}

export function createRequestListener(options: HandlerOptions): RequestListener {
  const { hosts, origins, calls } = options;
  const api = guardListener({ hosts, origins }, createAuthorizingListener(options));
  const files =
    options.console &&
    guardListener(
      { hosts },
      createFetchListener((request) => serveConsoleFile(request, options.oidcSettings)),
    );
  const mount = (fetch: Fetch) =>
    guardListener(
      { hosts, skipCsrf: true },
      createLimitedListener(async (request, destroy) => breakStreamQuietly(await fetch(request), destroy), calls),
    );
  const mountAll = (handlers: MountOptions["mounts"] = {}) =>
    new Map(Object.entries(handlers).map(([path, fetch]) => [path, mount(fetch)]));
  const [mounts, probes] = [mountAll(options.mounts), mountAll(options.probes)];
  return (request, response) => {
    const path = pathOf(request);
    const probe = (request.method === "GET" || request.method === "HEAD") && probes.get(path);
    if (probe) return probe(request, response);
    const [, segment] = path.split("/", 2);
    (files && isConsolePath(path) ? files : (mounts.get(`/${segment}`) ?? mounts.get("/") ?? api))(request, response);
  };
}

/** Counts the request's body against the port's limits. */
function createLimitedListener(
  fetch: (request: Request, destroy: (error: Error) => void) => ReturnType<Fetch>,
  calls: CallLimiter,
): RequestListener {
  return createFetchListener((request, { incoming, outgoing }) => {
    const call = calls.get(incoming);
    return fetch(call ? limitHttpBody(request, call) : request, (error) => outgoing.destroy(error));
  });
}

function guardListener(settings: GuardSettings, listener: RequestListener): RequestListener {
  const guard = createHttpGuard(settings);
  return (request, response) => {
    const get = (name: string) => request.headers[name]?.toString() ?? null;
    const url = `http://${get(":authority") ?? get("host")}${request.url}`;
    const { headers, response: answer } = guard({ method: request.method ?? "", url, headers: { get } });
    for (const [name, value] of Object.entries(headers)) response.setHeader(name, value);
    (answer ? createFetchListener(() => answer) : listener)(request, response);
  };
}

function createAuthorizingListener(options: HandlerOptions): RequestListener {
  const { access, handlersFor, resolveRegion } = options;
  const gzip = createLimitedGzip();
  const unrestricted = createResponder(options, options, gzip);
  if (!access && !resolveRegion) return unrestricted;
  const callers = new LRUCache<string, Responder>({ max: maxCachedCallers });
  const responderFor = (principal: Principal): Responder => {
    const { subject, tenant, residency, callingRule, resolvedRegion, onlyPermission } = principal;
    const isRestricted = [tenant, residency, callingRule, resolvedRegion].some((value) => value !== undefined);
    // A port that serves no runs needs no read-only or write-only view.
    if (!isRestricted && !((onlyPermission || subject !== undefined) && handlersFor)) return unrestricted;
    if (!handlersFor)
      throw new AgentmaticError(
        "PermissionDenied",
        "This endpoint is not available to callers restricted to a tenant or region.",
      );
    const key = restrictionsKey(principal);
    const responder = callers.get(key) ?? createResponder(handlersFor(principal), options, gzip);
    callers.set(key, responder);
    return responder;
  };
  const authorizeAndServe = async (...[request, response]: Parameters<RequestListener>): Promise<void> => {
    const needed = requiredActions(request.method ?? "", pathOf(request), request.headers.accept);
    if (needed.length === 0) return unrestricted(request, response);
    const principal = await identifyPrincipal(options, headersOf(request), needed);
    const revoked = principal.reauthorize && watchCall(options.calls.get(request), principal.reauthorize);
    // Calls that do not record their subject can share handlers with others that have equal restrictions.
    const recordsSubject = options.recordsSubjects || answerPaths.test(pathOf(request));
    responderFor(recordsSubject ? principal : { ...principal, subject: undefined })(request, response, { revoked });
  };
  return (request, response) => {
    const restrictsItself = regionHeader in request.headers || callingRuleHeader in request.headers;
    if (!access && !restrictsItself) return unrestricted(request, response);
    void authorizeAndServe(request, response).catch((thrown) =>
      unrestricted(request, response, { accessError: thrown ?? unauthenticatedError() }),
    );
  };
}

/** Returns a signal that aborts when the call's credentials stop being valid. `call` is undefined once it has closed. */
function watchCall(call: LimitedCall | undefined, reauthorize: Reauthorize): AbortSignal | undefined {
  if (!call) return undefined;
  const { timers } = systemPorts;
  const { signal, stop } = watchRevocation(reauthorize, timers);
  call.response.once("close", stop);
  signal.addEventListener("abort", () => {
    const cancel = timers.after(revokedGraceMs, () => call.reset());
    call.response.once("close", cancel);
  });
  return signal;
}

/**
 * Works like connect-node's adapter, but logs connection errors at debug level instead of printing request content to
 * stderr.
 */
function createResponder(portHandlers: Handlers, options: HandlerOptions, gzip: Compression): Responder {
  const router = createConnectRouter({
    readMaxBytes: options.readMaxBytes,
    acceptCompression: [gzip],
    // Misspelt JSON fields are reported. Binary messages from newer peers may still contain unknown fields.
    jsonOptions: { ignoreUnknownFields: false },
    shutdownSignal: options.shutdown,
    ...(options.access || options.resolveRegion ? { requestGate: throwAccessError } : {}),
  });
  portHandlers.routes(router);
  healthRoutes(router, options.readiness ?? alwaysReady);
  reflectionRoutes(router);
  const decompress = (bytes: Uint8Array) => gzip.decompress(bytes, options.readMaxBytes);
  const handlers = new Map(
    router.handlers.map((handler) => [
      handler.requestPath,
      withEarlyHeaders(withUnaryHeartbeats(limitRequestValues(handler, decompress))),
    ]),
  );
  for (const refusal of portHandlers.refusals ?? []) handlers.set(refusal.requestPath, refusal);
  const fetch: Fallback = portHandlers.fallback ?? (() => new Response(null, { status: 404 }));
  const fallback = (shutdown: AbortSignal) =>
    createLimitedListener((request) => fetch(request, { shutdown }), options.calls);
  return (request, response, { accessError, revoked } = {}) => {
    const orRevoked = (signal: AbortSignal) => (revoked ? AbortSignal.any([signal, revoked]) : signal);
    const handler = handlers.get(pathOf(request));
    if (!handler) {
      void (
        accessError ? createFetchListener(() => toErrorResponse(accessError)) : fallback(orRevoked(options.shutdown))
      )(request, response);
      return;
    }
    serve().catch((thrown: unknown) => {
      const error = thrown instanceof Error ? thrown.message : String(thrown);
      options.logger.log("debug", "RPC ended without a response", { method: handler.method.name, error });
      // A malformed request still needs a response.
      if (response.headersSent) return void response.destroy(new Error("The response was cut short."));
      response.statusCode = 400;
      response.end();
    });
    async function serve(): Promise<void> {
      const rejection = rejectInvalidNodeRequest(request);
      if (rejection) return await universalResponseToNodeResponse(rejection, response);
      const values = accessError ? createContextValues().set(accessErrorKey, accessError) : undefined;
      const received = universalRequestFromNodeRequest(request, response, undefined, values);
      const incomingRequest = { ...received, signal: orRevoked(received.signal) };
      const call = options.calls.get(request);
      const result = await handler!(
        call ? limitRpcBody(incomingRequest, call, handler!.method.methodKind) : incomingRequest,
      );
      await universalResponseToNodeResponse(withShortGrpcError(result), response);
    }
  };
}

function pathOf({ url }: IncomingMessage | Http2ServerRequest): string {
  return url?.split("?", 1)[0] ?? "";
}

function headersOf({ headers }: IncomingMessage | Http2ServerRequest): Headers {
  const named = Object.entries(headers).filter(([name]) => !name.startsWith(":"));
  const textOf = (value: string | string[] | undefined) => (Array.isArray(value) ? value.join(", ") : (value ?? ""));
  return new Headers(named.map(([name, value]): [string, string] => [name, textOf(value)]));
}
