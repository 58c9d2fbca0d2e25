/** Checks each request on an HTTP/2 session, which another run may have opened. */
import { findBuiltinModule } from "../../../util/optional-runtime-apis.ts";
import { wrapMethodOnce } from "../../../util/wrap-method-once.ts";
import { checkConnection, isGuarded } from "../../residency/outbound/check-request.ts";
import { socketUrl } from "../../residency/outbound/socket-url.ts";
import { destinationKey } from "./guard-sockets.ts";

interface Session {
  readonly socket?: { readonly [destinationKey]?: URL; readonly remoteAddress?: string; readonly remotePort?: number };
  request(this: Session, headers?: Record<string, unknown>, ...rest: unknown[]): unknown;
  on(event: "error", listener: () => void): Session;
  destroy(): void;
}

export function guardHttp2(): void {
  wrapMethodOnce(
    findSessionPrototype(),
    "request",
    (request) =>
      function (headers, ...rest) {
        const error = isGuarded() && findViolation(this, String(headers?.[":path"] ?? "/"));
        if (error) throw error;
        return request.call(this, headers, ...rest);
      },
  );
}

function findViolation({ socket }: Session, path: string): Error | undefined {
  // A socket that was opened before the guard was installed, or through a tunnel, has only its address.
  const server =
    socket?.[destinationKey] ?? (socket?.remoteAddress && socketUrl(socket.remoteAddress, socket.remotePort));
  return server ? checkConnection(URL.parse(server.origin + path) ?? server) : undefined;
}

/** The class is not exported, so this creates a session on a socket that never connects. */
function findSessionPrototype(): Session | undefined {
  const http2 = findBuiltinModule<{ connect(url: string, options: object): Session }>("node:http2");
  const net = findBuiltinModule<{ Socket: new () => object }>("node:net");
  // Cloudflare Workers have stubs that throw, and therefore no HTTP/2 client.
  try {
    const createConnection = () => Object.assign(new net!.Socket(), { connecting: true });
    const session = http2!.connect("http://localhost", { createConnection }).on("error", () => {});
    session.destroy();
    return Object.getPrototypeOf(session);
  } catch {
    return undefined;
  }
}
