/** Proxies a connection to a loopback port, replaying the bytes that were already read. */

import { connect, type Socket } from "node:net";
import { allowOwnHost } from "../../../src/run/residency/outbound/own-hosts.ts";
import { socketUrl } from "../../../src/run/residency/outbound/socket-url.ts";
import { watchForStall } from "./stalled-client-detection.ts";

/** How long a client may leave pending data unread. */
export const defaultStalledMs = 30_000;

export interface LoopbackProxyOptions {
  readonly stalledMs?: number | undefined;
  /** Called with the loopback connection's source port before any data is sent. */
  onOpen?(from: number): void;
}

export function proxyToLoopback(
  socket: Socket,
  first: Uint8Array,
  port: number,
  options: LoopbackProxyOptions = {},
): void {
  allowOwnHost(socketUrl("127.0.0.1", port));
  const upstream = connect({ port, host: "127.0.0.1", noDelay: true });
  upstream.once("connect", () => options.onOpen?.(upstream.localPort!));
  upstream.on("error", () => socket.destroy());
  // Buffered data is flushed to the client before its socket closes.
  upstream.on("close", () => socket.destroySoon());
  socket.on("close", () => upstream.destroy());
  watchForStall(socket, options.stalledMs ?? defaultStalledMs, () => socket.destroy());
  upstream.write(first);
  socket.pipe(upstream);
  upstream.pipe(socket);
}
