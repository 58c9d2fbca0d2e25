/** Subscribes to a worker's liveness thread, which reports while a graph node blocks the worker's event loop. */

import type { Socket } from "node:net";
import { allowOwnHost } from "../../../src/run/residency/outbound/own-hosts.ts";
import type { WorkerInfo } from "../../../src/run/worker-protocol-types.ts";
import type { ClientTls } from "../../host/auth/tls.ts";
import { connectSocket } from "./connect-socket.ts";

/** A valid line holds only a worker ID and a number, so a longer one ends the connection. */
const maxLineChars = 200;

/** Yields how long the worker's event loop has been blocked, in milliseconds. Connects to the host of `baseUrl`. */
export async function* subscribeToLiveness(
  baseUrl: string,
  { workerId, pulsePort }: WorkerInfo,
  signal: AbortSignal,
  tls?: ClientTls,
): AsyncGenerator<number, void> {
  if (pulsePort === undefined || signal.aborted) return;
  const url = new URL(baseUrl);
  url.port = String(pulsePort);
  allowOwnHost(url);
  let socket: Socket | undefined;
  const disconnect = () => socket?.destroy();
  signal.addEventListener("abort", disconnect, { once: true });
  try {
    // This throws if the certificate is being replaced and cannot be read.
    socket = connectSocket(url, tls).unref();
    // The worker ID selects the process if several share the port.
    socket.write(`pulse ${workerId}\n`);
    let rest = "";
    for await (const chunk of socket.setEncoding("utf8")) {
      const lines = `${rest}${chunk}`.split("\n");
      rest = lines.pop() ?? "";
      for (const line of lines) {
        const [id, blockedMs] = line.split(" ");
        // Another worker may have reused the port.
        if (id !== workerId) return;
        yield Number(blockedMs);
      }
      if (rest.length > maxLineChars) return;
    }
  } catch {
    // Any connection error simply ends the reports.
  } finally {
    signal.removeEventListener("abort", disconnect);
    disconnect();
  }
}
