/**
 * Protects every HTTP entry point from other sites' pages, before authentication: checks the Host header against DNS
 * rebinding, answers CORS, and rejects forged cross-site requests.
 */
import { AgentmaticError, invalid } from "../../errors.ts";
import { type CorsOptions, type CorsRules, corsHeaders, type FetchHandler, rulesForOrigins } from "./cors.ts";
import { checkCsrf, type RequestHead } from "./csrf.ts";
import { toErrorResponse } from "./error-response.ts";

/** Says which web pages may call a server. */
export interface HttpGuardOptions extends CorsOptions {
  /**
   * The host names that requests may be sent to, such as `agents.example`, or `loopback` for this machine's. Set it if
   * only the network protects the server, since a page can point its own domain at any address. Default: any name.
   */
  readonly hosts?: readonly string[] | "loopback" | undefined;
}

export interface GuardSettings extends HttpGuardOptions {
  /** Replaces `origins`. */
  readonly cors?: CorsRules | undefined;
  /** Paths to which a stock client posts without a content type. Origins that CORS allows may do that. */
  readonly bodylessPosts?: RegExp;
  /** Leaves CSRF to a handler that has its own rules. */
  readonly skipCsrf?: boolean;
  readonly toResponse?: (thrown: unknown) => Response;
}

export interface GuardDecision {
  /** To add to whichever response is sent. */
  readonly headers: Readonly<Record<string, string>>;
  /** Set if the request must not reach the handler. */
  readonly response?: Response;
}

/** Throws `InvalidArgument` for invalid `hosts` or `origins`. */
export function createHttpGuard(settings: GuardSettings): (request: RequestHead) => GuardDecision {
  const { origins, hosts, bodylessPosts, toResponse = toErrorResponse } = settings;
  const cors = settings.cors ?? (origins === undefined ? undefined : rulesForOrigins(origins));
  const checkHost = hosts === undefined ? undefined : createHostCheck(hosts);
  return (request) => {
    const isPreflight = request.method === "OPTIONS" && request.headers.get("access-control-request-method") !== null;
    const headers = cors ? corsHeaders(cors, request.headers, isPreflight) : {};
    try {
      checkHost?.(request);
      const isExpected = bodylessPosts?.test(new URL(request.url).pathname) && isTrustedOrigin(cors, request);
      if (!isExpected && !settings.skipCsrf) checkCsrf(request);
    } catch (thrown) {
      return { headers, response: toResponse(thrown) };
    }
    // A preflight carries no credentials, so it is answered before authentication.
    return cors && isPreflight ? { headers, response: new Response(null, { status: 204 }) } : { headers };
  };
}

/** Puts the guard in front of a fetch handler. */
export function withHttpGuard(settings: GuardSettings, handler: FetchHandler): FetchHandler {
  const guard = createHttpGuard(settings);
  const serve: FetchHandler = async (request) => {
    const decision = guard(request);
    const response = decision.response ?? (await handler(request));
    for (const [name, value] of Object.entries(decision.headers)) response.headers.append(name, value);
    return response;
  };
  return (request) => {
    // Thrown synchronously, because Express 4 ignores a rejected promise and the client would wait for ever.
    if (typeof request?.headers?.get !== "function")
      throw invalid(
        "request",
        'must be a fetch Request. In Express, Fastify or NestJS, use toNodeHandler from "agentmatic/node".',
      );
    return serve(request);
  };
}

function isTrustedOrigin(cors: CorsRules | undefined, { headers }: RequestHead): boolean {
  const match = cors?.matchOrigin(headers.get("origin") ?? "");
  // A wildcard does not cover the credentials that a browser attaches on its own.
  return match === "*" ? headers.get("cookie") === null && headers.get("authorization") === null : Boolean(match);
}

function createHostCheck(hosts: readonly string[] | "loopback"): (request: RequestHead) => void {
  if (hosts === "loopback") return checkLoopbackHost;
  if (!Array.isArray(hosts)) throw invalid("hosts", 'must be a list of host names, or "loopback"');
  const allowed = new Set(hosts.map(parseHostName));
  return ({ headers, url }) => {
    if (allowed.has(hostNameOf(headers.get("host") ?? URL.parse(url)?.host ?? ""))) return;
    throw new AgentmaticError(
      "PermissionDenied",
      "The Host header is not one of this server's `hosts`. Use a listed name.",
    );
  };
}

/** HTTP/2 has no Host header. Browsers use it only with TLS, where the certificate stops DNS rebinding. */
function checkLoopbackHost({ headers }: RequestHead): void {
  const host = headers.get("host");
  if (host === null || /^(localhost|127(\.\d{1,3}){3}|\[::1\])$/.test(hostNameOf(host))) return;
  throw new AgentmaticError(
    "PermissionDenied",
    "The Host header is not a loopback name. Connect to this port as localhost or 127.0.0.1.",
  );
}

function parseHostName(text: string): string {
  const name = typeof text === "string" && !/[*/@]/.test(text) && hostNameOf(text);
  if (name) return name;
  throw invalid("hosts", `${JSON.stringify(text)} is not a host name. Write it like "agents.example".`);
}

function hostNameOf(host: string): string {
  return URL.parse(`http://${host}`)?.hostname ?? "";
}
