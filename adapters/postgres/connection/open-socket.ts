/**
 * Opens a socket to Postgres and negotiates TLS. The driver's own TLS socket cannot be closed during the handshake
 * without an unhandled error.
 */

import { connect, isIP, type Socket } from "node:net";
import { connect as secure } from "node:tls";
import type { Sql } from "postgres";
import { allowOwnHost } from "../../../src/run/residency/outbound/own-hosts.ts";
import { socketUrl } from "../../../src/run/residency/outbound/socket-url.ts";
import { connectionError } from "./errors.ts";
import { acceptsTls, sslRequest } from "./tls-negotiation.ts";
import type { HostPort } from "./url.ts";
import { isWorkerd, openWorkerdSocket } from "./workerd-socket.ts";

/** The driver's resolved settings, including those missing from its type definitions. */
export type SocketSettings = Omit<Sql["options"], "pass"> & {
  /** The application's custom socket factory. */
  readonly socket?: ((settings: SocketSettings) => Socket | Promise<Socket>) | undefined;
  readonly pass?: string | null | (() => string | Promise<string>);
  readonly sslnegotiation?: string | null;
};

/** Calls `onSocket` for each socket as it is created. Destroying the latest one aborts the connection attempt. */
export async function openSocket(
  settings: SocketSettings,
  address: HostPort,
  onSocket: (socket: Socket) => void,
): Promise<Socket> {
  const { path, ssl, sslnegotiation } = settings;
  if (!path) allowOwnHost(socketUrl(address.host, address.port));
  if (ssl && !path && !settings.socket && isWorkerd()) return await openWorkerdSocket(ssl, address, onSocket);
  const plain = settings.socket
    ? await settings.socket(settings)
    : connect(path ? { path } : { ...address, noDelay: true });
  onSocket(plain.on("error", () => {}));
  if (!settings.socket || plain.connecting) await waitForEvent(plain, "connect");
  if (!ssl) return plain;
  const isDirect = sslnegotiation === "direct";
  if (!isDirect) {
    plain.write(sslRequest);
    if (!acceptsTls(String(await waitForEvent(plain, "data")), ssl)) return plain;
  }
  const socket = secure({
    socket: plain,
    ...(isIP(address.host) === 0 && !path ? { servername: address.host } : {}),
    ...(isDirect ? { ALPNProtocols: ["postgresql"] } : {}),
    ...(ssl === "require" || ssl === "allow" || ssl === "prefer" ? { rejectUnauthorized: false } : {}),
    ...(typeof ssl === "object" ? ssl : {}),
  });
  onSocket(socket.on("error", () => {}));
  await waitForEvent(socket, "secureConnect");
  return socket;
}

/** Waits for the event, and rejects if the socket fails or closes first. */
function waitForEvent(socket: Socket, event: string): Promise<unknown> {
  return new Promise((resolve, reject) => {
    const end = () => reject(connectionError("CONNECTION_CLOSED"));
    if (socket.destroyed) return end();
    socket.once("error", reject).once("close", end);
    socket.once(event, (value) => {
      socket.off("error", reject).off("close", end);
      resolve(value);
    });
  });
}
