/**
 * Checks the requests of `node:http` and `node:https`. It wraps prototypes, because on Deno and Bun a replaced
 * `http.request` does not reach modules that import it by name.
 */
import { findBuiltinModule } from "../../../util/optional-runtime-apis.ts";
import { wrapMethodOnce } from "../../../util/wrap-method-once.ts";
import { checkRequest, forCheckedRequest, isGuarded } from "../../residency/outbound/check-request.ts";
import { socketUrl } from "../../residency/outbound/socket-url.ts";

interface ClientRequest {
  readonly protocol: string;
  readonly host: string;
  readonly method: string;
  readonly path: string;
  getHeader(name: string): unknown;
  onSocket(this: ClientRequest, socket: { destroy(): void } | undefined, error?: Error): void;
}

interface Agent {
  addRequest(this: Agent, request: ClientRequest, options: { readonly port?: unknown }, ...rest: unknown[]): void;
  createSocket(this: Agent, request: ClientRequest, ...rest: unknown[]): void;
}

interface HttpModule {
  readonly Agent?: { readonly prototype: Agent };
  readonly ClientRequest?: { readonly prototype: ClientRequest };
}

/** A request that waited in a pool gets its socket in another request's async context, so it is checked only once. */
const checkedRequests: WeakSet<ClientRequest> = new WeakSet();

export function guardNodeHttp(): void {
  const http = findBuiltinModule<HttpModule>("node:http");
  wrapMethodOnce(
    http?.Agent?.prototype,
    "addRequest",
    (addRequest) =>
      function (request, options, ...rest) {
        const error = findViolation(request, options.port);
        // This is how an agent reports that it could not connect.
        if (error) request.onSocket(undefined, error);
        else addRequest.call(this, request, options, ...rest);
      },
  );
  wrapMethodOnce(
    http?.Agent?.prototype,
    "createSocket",
    (createSocket) =>
      function (request, ...rest) {
        const create = () => createSocket.call(this, request, ...rest);
        return checkedRequests.has(request) ? forCheckedRequest(create) : create();
      },
  );
  // A request with `createConnection`, or whose agent replaces `addRequest`, is first seen here.
  wrapMethodOnce(
    http?.ClientRequest?.prototype,
    "onSocket",
    (onSocket) =>
      function (socket, failure) {
        const error = socket && findViolation(this, /:(\d+)$/.exec(String(this.getHeader("host")))?.[1]);
        if (!error) return onSocket.call(this, socket, failure);
        socket.destroy();
        onSocket.call(this, undefined, error);
      },
  );
}

function findViolation(request: ClientRequest, port: unknown): Error | undefined {
  if (checkedRequests.has(request)) return undefined;
  checkedRequests.add(request);
  if (!isGuarded()) return undefined;
  const { protocol, host, method, path } = request;
  const server = socketUrl(host, port ?? (protocol === "http:" ? 80 : 443));
  if (path.startsWith("/")) return checkRequest(URL.parse(server.origin + path) ?? server).error;
  // A request to a proxy names its real target in the path.
  const proxied = URL.parse(method === "CONNECT" ? `https://${path}` : path);
  return (proxied ? checkRequest(proxied).error : undefined) ?? checkRequest(server).error;
}
