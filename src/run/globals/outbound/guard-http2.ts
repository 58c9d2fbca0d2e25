/** Checks each request on an HTTP/2 session, which another run may have opened. */
import { wrapMethodOnce } from "../../../util/wrap-method-once.ts";
import { checkConnection, isGuarded } from "../../residency/outbound/check-request.ts";
import { socketUrl } from "../../residency/outbound/socket-url.ts";
import { findHttp2SessionPrototype } from "../http2-session-prototype.ts";
import { destinationKey } from "./guard-sockets.ts";

interface Session {
  readonly socket?: { readonly [destinationKey]?: URL; readonly remoteAddress?: string; readonly remotePort?: number };
  request(this: Session, headers?: Record<string, unknown>, ...rest: unknown[]): unknown;
}

export function guardHttp2(): void {
  wrapMethodOnce(
    findHttp2SessionPrototype<Session>(),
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
