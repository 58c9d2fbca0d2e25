/** Checks the clients that Deno and Bun implement natively, whose connections bypass `node:net`. */
import { AgentmaticError } from "../../../errors.ts";
import {
  createModuleLoader,
  emitWarning,
  findNativeApis,
  replacesPackages,
} from "../../../util/optional-runtime-apis.ts";
import { readProperty } from "../../../util/read-property.ts";
import { wrapMethodOnce } from "../../../util/wrap-method-once.ts";
import { checkAndRecordRequest, checkConnection, isGuarded } from "../../residency/outbound/check-request.ts";
import { outboundSettings } from "../../residency/outbound/outbound-settings.ts";
import { socketUrl } from "../../residency/outbound/socket-url.ts";
import { guardFetch } from "./guard-fetch.ts";

type Members = Record<string, object>;

interface ClientOptions {
  readonly hostname?: string;
  readonly host?: string;
  readonly port?: number;
  readonly proxy?: { readonly url?: string };
  readonly maxRedirections?: number;
}

const packagesKey = Symbol.for("agentmatic.bun-packages");
const globals = globalThis as { [packagesKey]?: true };

export function guardNativeClients(): void {
  const native = findNativeApis() as Members | undefined;
  for (const name of ["WebSocket", "WebSocketStream", "WebTransport", "EventSource"])
    wrapMethodOnce(globalThis as unknown as Members, name, guardConstructor);
  for (const name of ["connect", "connectTls", "connectQuic"]) wrapMethodOnce(native, name, guardConnect);
  wrapMethodOnce(native, "createHttpClient", guardHttpClient);
  if (replacesPackages() && !globals[packagesKey]) guardBunPackages();
}

/** Bun replaces these npm packages with its native clients. A module keeps the exports that it finds at its import. */
function guardBunPackages(): void {
  const wrapFetch = guardFetch as (original: object) => object;
  const packages: Record<string, Record<string, (original: object) => object>> = {
    "node-fetch": { default: wrapFetch, fetch: wrapFetch },
    "isomorphic-fetch": { default: wrapFetch, fetch: wrapFetch },
    undici: { fetch: wrapFetch, request: guardUndiciRequest, WebSocket: guardConstructor },
    ws: { default: guardConstructor, WebSocket: guardConstructor },
  };
  const load = createModuleLoader<Members>("/");
  const early = Object.keys(packages).filter((name) => name in load.cache);
  if (early.length > 0) {
    const text = `The outbound guard cannot check ${early.join(", ")}, which loaded before it. Start Bun with "--preload agentmatic/preload", or preload a file that calls configureOutbound().`;
    if (outboundSettings().guard === "pinned") throw new AgentmaticError("FailedPrecondition", text);
    emitWarning(text);
  }
  globals[packagesKey] = true;
  for (const [name, wrappers] of Object.entries(packages)) {
    const exports = load(name);
    if (wrappers.default) exports.default = exports;
    for (const [member, wrap] of Object.entries(wrappers)) wrapMethodOnce(exports, member, wrap);
    load.cache[name] = { id: name, loaded: true, exports: wrappers.default ? exports.default : exports };
  }
}

/** For classes whose first argument is a URL. */
function guardConstructor(original: object): object {
  return new Proxy(original, {
    construct(target, args, newTarget) {
      throwIfRefused(URL.parse(String(args[0])));
      for (const proxy of args.slice(1).flatMap(findProxies)) throwIfRefused(proxy);
      return Reflect.construct(target as () => void, args, newTarget);
    },
  });
}

/** Bun's WebSockets take a proxy as an option, or from an agent such as https-proxy-agent, in any of these places. */
function findProxies(options: unknown): (URL | null)[] {
  const agent = readProperty(options, "agent");
  const agentOptions = ["connectOpts", "proxyRequestOptions", "options"].map((name) => readProperty(agent, name));
  return [options, agent, ...agentOptions].map((source) => {
    const proxy = readProperty(source, "proxy");
    const url = readProperty(proxy, "url") ?? readProperty(proxy, "href") ?? proxy;
    if (!url || !(typeof url === "string" || url instanceof URL)) return null;
    return URL.parse(String(url).includes("://") ? url : `http://${url}`);
  });
}

function guardConnect(connect: object): object {
  return async (options?: ClientOptions) => {
    const { host = "127.0.0.1", hostname = host, port } = options ?? {};
    if (port !== undefined) throwIfRefused(socketUrl(hostname, port));
    return await Reflect.apply(connect as () => void, undefined, [options]);
  };
}

function guardHttpClient(create: object): object {
  return (options?: ClientOptions) => {
    throwIfRefused(URL.parse(options?.proxy?.url ?? ""));
    return Reflect.apply(create as () => void, undefined, [options]);
  };
}

/** Bun would follow redirects unchecked, so they are returned to the caller, as they are by undici itself. */
function guardUndiciRequest(request: object): object {
  return async (url: string | URL, options?: ClientOptions) => {
    if (!isGuarded()) return await Reflect.apply(request as () => void, undefined, [url, options]);
    await checkAndRecordRequest(new URL(url));
    return await Reflect.apply(request as () => void, undefined, [url, { ...options, maxRedirections: 0 }]);
  };
}

function throwIfRefused(url: URL | null): void {
  const error = url && checkConnection(url);
  if (error) throw error;
}
