/**
 * Routes the requests that graphs make to their own server's LangGraph API, and signs them with the calling run. Requests
 * that cannot be signed still carry the run's residency rule.
 */

import { subscribe } from "node:diagnostics_channel";
import type { ClientRequest } from "node:http";
import process from "node:process";
import { invalid } from "../../../src/errors.ts";
import {
  type CallingRun,
  callingRuleHeader,
  callingRunHeader,
  checkSelfCallKey,
  signCallingRun,
} from "../../../src/run/auth/calling-run.ts";
import { beforeHttpRequest, interceptFetch } from "../../../src/run/globals/intercept-requests.ts";
import { keepUndiciContext, warnOfUnpatchedUndici } from "../../../src/run/globals/outbound/keep-undici-context.ts";
import { zoned, zoneOf } from "../../../src/run/ids.ts";
import {
  type AmbientRun,
  ambientRun,
  withAmbientRun,
  withoutAmbientRun,
} from "../../../src/run/residency/ambient-run.ts";
import { allowParentServer } from "../../../src/run/residency/outbound/own-hosts.ts";
import { readEnvironmentVariable } from "../../../src/util/optional-runtime-apis.ts";
import { splitList } from "../config/environment.ts";
import { isLoopback } from "./address.ts";

/** The API's URLs, separated by commas. SDK clients that name any of them are sent to the first. */
export const selfUrlVariable = "AGENTMATIC_SELF_URL";
export const selfKeyVariable = "AGENTMATIC_SELF_KEY";

/** Where `@langchain/langgraph-sdk` looks for its `fetch`, and for the URL of `new Client()`. */
const sdkFetchKey = Symbol.for("lg:fetch_implementation");
const sdkUrlKey = Symbol.for("langgraph_api:url");
/** The SDK sends the first of these as `x-api-key` without being asked. */
const implicitKeyVariables = ["LANGGRAPH_API_KEY", "LANGSMITH_API_KEY", "LANGCHAIN_API_KEY"];
/** Headers of the SDK and of tracing libraries. Any other may be what the project's `authenticate` reads. */
const anonymousHeaders =
  /^(accept|baggage|content-type|langsmith-trace|last-event-id|traceparent|tracestate|user-agent|x-auth-scheme|x-request-id)$/;

const sharedReadAdvice =
  "This read was not sent as the run's user, because this copy of the SDK may share its response with other users. Create the client with onRequest: (_, init) => ({ ...init, isUnshared: true }), which turns sharing off.";

let isEnabled = false;
let isSigning = false;

interface UndiciRequest {
  readonly origin: string | URL;
  /** Names and values in turn, or one string before undici 6. */
  readonly headers: string | readonly string[];
  addHeader(name: string, value: string): void;
}

interface OwnServer {
  readonly urls: readonly URL[];
  readonly key: string;
  /** Set if the server started this worker. */
  readonly parentPid: number | undefined;
}

/** Call this before loading graphs. It returns false without `AGENTMATIC_SELF_URL`, and throws `InvalidArgument` for bad settings. */
export function enableSelfCalls({ isLocalWorker }: { isLocalWorker: boolean }): boolean {
  if (isEnabled) return isSigning;
  const server = readOwnServer(isLocalWorker);
  const announced = URL.parse(readEnvironmentVariable("LANGGRAPH_API_URL") ?? "");
  const urls = [...(server?.urls ?? []), ...(announced ? [announced] : [])];
  if (server?.parentPid !== undefined) allowParentServer(server.urls);
  interceptSdk(server);
  if (server) signFetch(server);
  if (urls.length > 0) sendRuleTo(urls);
  isEnabled = true;
  isSigning = server !== undefined;
  return isSigning;
}

function readOwnServer(isLocalWorker: boolean): OwnServer | undefined {
  const given = splitList(readEnvironmentVariable(selfUrlVariable) ?? "");
  if (given.length === 0) return undefined;
  if (!given.every((url) => /^https?:$/.test(URL.parse(url)?.protocol ?? "")))
    throw invalid(
      selfUrlVariable,
      "must be the URL of the LangGraph API, such as http://agents.internal:9095/langgraph",
    );
  const key = process.env[selfKeyVariable]?.trim();
  checkSelfCallKey(selfKeyVariable, key);
  // The subprocesses of tools must not inherit the key.
  if (isLocalWorker) for (const name of [selfUrlVariable, selfKeyVariable]) delete process.env[name];
  announceApiUrl(given.at(-1)!.replace(/\/$/, ""));
  return { urls: given.map((url) => new URL(url)), key, parentPid: isLocalWorker ? process.ppid : undefined };
}

/** Publishes the API's URL to this process's graphs and SDK clients, as LangGraph's server does. */
export function announceApiUrl(url: string): void {
  process.env.LANGGRAPH_API_URL ||= url;
  Reflect.set(globalThis, sdkUrlKey, url);
}

/**
 * A client's queue starts a request in the async context of whichever request finished last, which may be another user's.
 * The SDK reads this property before it queues, so the getter sees the right run.
 */
function interceptSdk(server: OwnServer | undefined): void {
  let override: typeof fetch | undefined = Reflect.get(globalThis, sdkFetchKey);
  const get = () => {
    const run = ambientRun();
    return (url: string | URL, init?: RequestInit) => {
      const send = () => sendForSdk(server, override ?? fetch, url, init);
      return run ? withAmbientRun(run, send) : withoutAmbientRun(send);
    };
  };
  const set = (value: typeof fetch) => {
    override = value;
  };
  Object.defineProperty(globalThis, sdkFetchKey, { configurable: true, get, set });
}

async function sendForSdk(
  server: OwnServer | undefined,
  send: typeof fetch,
  url: string | URL,
  init?: RequestInit,
): Promise<Response> {
  const route = server && findRoute(server.urls, url, { allowsRoot: true });
  // An unknown URL may still be this server, under its public name.
  if (!server || route === undefined) return await send(url, withRuleHeader(url, init));
  const headers = new Headers(init?.headers);
  const needsRunCredential = !hasOwnCredentials(headers);
  const isShared = needsRunCredential && mayBeShared(route, init);
  const caller = await describeRun(ambientRun(), needsRunCredential && !isShared);
  headers.set(callingRunHeader, signCallingRun(server.key, caller, Date.now()));
  const target = server.urls[0]!.href.replace(/\/$/, "") + toPublicRoute(route, caller);
  const request = async () => {
    const response = await send(target, { ...init, headers, redirect: "manual" });
    if (!isShared || (response.status !== 401 && response.status !== 403)) return response;
    return new Response(`${await response.text()} ${sharedReadAdvice}`, { status: response.status });
  };
  if (server.parentPid === undefined) return await request();
  // The parent is in this worker's region, so the outbound guard has nothing to check.
  return await withoutAmbientRun(request).catch((thrown: unknown) =>
    // An orphaned worker is draining. If the node never ends, its run is handed off instead of failing.
    process.ppid === server.parentPid ? Promise.reject(thrown) : new Promise<never>(() => {}),
  );
}

/** The SDK merges simultaneous, identical `getState` and `getHistory` calls before they are signed, even across users. */
function mayBeShared(route: string, init: RequestInit & { readonly isUnshared?: boolean } = {}): boolean {
  return (
    !init.isUnshared &&
    /^(GET \/threads\/[^?]+\/state|POST \/threads\/[^?]+\/history)(\?|$)/.test(`${init.method ?? "GET"} ${route}`)
  );
}

/** A model may choose the URL of a plain `fetch`, so that gets the run's restrictions but not its rights. */
function signFetch(server: OwnServer): void {
  // The first URL of a local worker is a private port, which admits every signed request.
  const urls = server.parentPid === undefined ? server.urls : server.urls.slice(1);
  interceptFetch((send, input, init) => {
    const run = ambientRun();
    const request = input instanceof Request ? input : undefined;
    if (!run || findRoute(urls, request?.url ?? String(input), { allowsRoot: false }) === undefined)
      return send(input, init);
    return describeRun(run, false).then((caller) => {
      const headers = new Headers(init?.headers ?? request?.headers);
      if (!headers.has(callingRunHeader)) headers.set(callingRunHeader, signCallingRun(server.key, caller, Date.now()));
      return send(input, { ...init, headers });
    });
  });
}

/** Covers every route of these servers, including the runs API, and clients that use `node:http` or undici. */
function sendRuleTo(urls: readonly URL[]): void {
  const isOwn = (url: URL | null) => url !== null && urls.some((own) => isSameServer(own, url));
  interceptFetch((send, input, init) => {
    const url = URL.parse(input instanceof Request ? input.url : String(input));
    return send(input, isOwn(url) ? withRuleHeader(input, init) : init);
  });
  keepUndiciContext();
  warnOfUnpatchedUndici();
  subscribe("undici:request:create", (message) => {
    const { request } = message as { request: UndiciRequest };
    const rule = ambientRun()?.residency;
    if (rule && isOwn(URL.parse(String(request.origin))) && !request.headers.includes(callingRuleHeader))
      request.addHeader(callingRuleHeader, rule.regions.join());
  });
  beforeHttpRequest((request: ClientRequest) => {
    const rule = ambientRun()?.residency;
    if (rule && isOwn(URL.parse(`${request.protocol}//${request.getHeader("host")}`)))
      request.setHeader(callingRuleHeader, rule.regions.join());
  });
}

function withRuleHeader(input: Parameters<typeof fetch>[0], init: RequestInit | undefined): RequestInit | undefined {
  const rule = ambientRun()?.residency;
  if (!rule) return init;
  const headers = new Headers(init?.headers ?? (input instanceof Request ? input.headers : undefined));
  headers.set(callingRuleHeader, rule.regions.join());
  return { ...init, headers };
}

/** Returns the path and query below the API's URL. With `allowsRoot`, `http://localhost:PORT` also counts as that URL. */
function findRoute(
  urls: readonly URL[],
  given: string | URL,
  { allowsRoot }: { allowsRoot: boolean },
): string | undefined {
  const url = URL.parse(String(given));
  if (!url) return undefined;
  for (const own of urls.filter((own) => isSameServer(own, url))) {
    const basePath = own.pathname.replace(/\/$/, "");
    if (url.pathname.startsWith(`${basePath}/`)) return url.pathname.slice(basePath.length) + url.search;
    if (isLocalUrl(own) && allowsRoot) return url.pathname + url.search;
  }
  return undefined;
}

function isSameServer(own: URL, url: URL): boolean {
  return own.origin === url.origin || (isLocalUrl(own) && isLocalUrl(url) && own.port === url.port);
}

function isLocalUrl({ hostname }: URL): boolean {
  return isLoopback(hostname) || hostname === "[::1]" || hostname === "0.0.0.0";
}

function hasOwnCredentials(headers: Headers): boolean {
  const apiKey = headers.get("x-api-key");
  const isChosenKey =
    apiKey !== null && !implicitKeyVariables.some((name) => readEnvironmentVariable(name)?.includes(apiKey));
  return isChosenKey || [...headers.keys()].some((name) => name !== "x-api-key" && !anonymousHeaders.test(name));
}

async function describeRun(run: AmbientRun | undefined, isCredential: boolean): Promise<CallingRun> {
  if (!run) return { owner: {}, zone: "", isCredential: false };
  const restrictions = { owner: await run.resolveOwner(), zone: zoneOf(run.runId), regions: run.residency?.regions };
  return { ...restrictions, isCredential, authUser: isCredential ? run.authUser : undefined };
}

/** A node's `thread_id` is the stored one, whose zone and tenant the API adds again. Older SDKs do not escape it. */
function toPublicRoute(route: string, { zone, owner, isCredential }: CallingRun): string {
  const prefix = zoned(zone, isCredential && owner.tenant ? `${owner.tenant}/` : "");
  const start = [encodeURIComponent(prefix), prefix]
    .map((form) => `/threads/${form}`)
    .find((form) => route.startsWith(form));
  return start ? `/threads/${route.slice(start.length)}` : route;
}
