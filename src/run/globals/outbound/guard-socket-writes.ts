/**
 * Checks what a run with a rule writes to a connection that other code has opened, as with a database's pool. A query that waits in a
 * busy pool is written later, in another caller's async context, and is then attributed to that caller.
 */
import { findBuiltinModule } from "../../../util/optional-runtime-apis.ts";
import { ambientRun, withoutAmbientRun } from "../../residency/ambient-run.ts";
import { checkConnection } from "../../residency/outbound/check-request.ts";
import { socketUrl } from "../../residency/outbound/socket-url.ts";
import { beforeSocketWrite, type WrittenSocket } from "../socket-writes.ts";
import { checkedSockets, destinationKey } from "./guard-sockets.ts";

interface Socket extends WrittenSocket {
  readonly [destinationKey]?: URL;
  readonly destroyed: boolean;
  /** Set on a connection that a server has accepted. */
  readonly server?: unknown;
  /** Set while `node:http` uses the socket. */
  readonly _httpMessage?: unknown;
  /** Node's private fields for the host name that was resolved, and for the TCP socket underneath a TLS socket. */
  readonly _host?: string | null;
  readonly _parent?: Socket | null;
  emit(...args: unknown[]): boolean;
}

interface SentRequest {
  readonly request: { readonly upgrade?: unknown };
  readonly socket: object;
}

let isInstalled = false;

export function guardSocketWrites(): void {
  if (isInstalled) return;
  isInstalled = true;
  type Channels = { subscribe(name: string, listener: (message: SentRequest) => void): void };
  findBuiltinModule<Channels>("node:diagnostics_channel")?.subscribe("undici:client:sendHeaders", noteHttpSocket);
  beforeSocketWrite((socket) => checkWrite(socket as Socket));
}

/** Exempts an HTTP socket, since each request is checked separately and may be written in another run's async context. */
function noteHttpSocket({ request, socket }: SentRequest): void {
  if (request?.upgrade) checkedSockets.delete(socket);
  else if (socket) checkedSockets.add(socket);
}

function checkWrite(socket: Socket): void {
  if (!ambientRun()?.residency || socket.destroyed || socket._httpMessage || checkedSockets.has(socket)) return;
  const destination = findDestination(socket);
  const error = destination && checkConnection(destination);
  if (error) closeShared(socket, error);
}

function findDestination(socket: Socket): URL | undefined {
  if (socket.server) return undefined;
  const named = socket[destinationKey] ?? socket._parent?.[destinationKey];
  if (named || !socket.remoteAddress) return named;
  // The socket was opened before the guard was installed.
  return socketUrl(socket._host || socket._parent?._host || socket.remoteAddress, socket.remotePort);
}

/** Closes the connection, since a protocol cannot skip one write. The application that shares the connection must not crash. */
function closeShared(socket: Socket, error: Error): void {
  const { emit } = socket;
  // node-postgres fails the query, and then throws for a connection that was checked out without an error listener.
  socket.emit = function (...args) {
    try {
      return emit.apply(this, args);
    } catch {
      return true;
    }
  };
  // The pool then connects for its next caller, so that connection must not be checked against this run's rule.
  withoutAmbientRun(() => socket.destroy(error));
}
