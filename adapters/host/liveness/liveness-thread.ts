/**
 * A worker thread that shows the process is alive while a graph node blocks the event loop. Coordinators that miss
 * heartbeats connect here and receive the blocked duration several times a second. Nothing is sent while the loop is
 * running, after it has been blocked for more than `busyMs`, or if the whole process is frozen or dead.
 *
 * The thread neither renews leases nor owns the main connection. It would need its own store client, or a copy of every event.
 */

import type { Socket } from "node:net";
import { parentPort, workerData } from "node:worker_threads";
import { silentLogger } from "../../../src/ports.ts";
import { peekAfterSecret } from "../auth/parent-authentication.ts";
import { createSocketServer, type TlsOptions } from "../auth/tls.ts";
import { limitConnections } from "../server/connection-limit.ts";

export interface LivenessThreadData {
  /** A counter that the main event loop increments regularly. */
  readonly ticks: Int32Array<SharedArrayBuffer>;
  readonly host: string;
  readonly workerId: string;
  /** Reporting stops once the event loop has been blocked for this long. */
  readonly busyMs: number;
  /** Default: plaintext. */
  readonly tls?: TlsOptions | undefined;
  /** In a child process of `--processes`, every connection must start with this secret from the parent. */
  readonly secret?: string | undefined;
  /** See `PortLimits.callerShare`. */
  readonly callerShare?: number | undefined;
}

const reportIntervalMs = 250;
/** Shorter delays are not reported, because normal heartbeats still get through. */
const minBlockedMs = 500;
const maxConnections = 1_000;
const handshakeMs = 10_000;

const { ticks, host, workerId, busyMs, tls, callerShare, secret } = workerData as LivenessThreadData;
const listeners = new Set<Socket>();

const server = createSocketServer({ tls, handshakeMs, logger: silentLogger }, (socket) => {
  socket.on("close", () => listeners.delete(socket));
  socket.on("error", () => {});
  const subscribe = () => {
    listeners.add(socket);
    // The client's greeting is only for routing, but left unread it would hide the end of the connection.
    socket.resume();
  };
  if (secret === undefined) subscribe();
  else peekAfterSecret(socket, { secret, timeoutMs: handshakeMs }, () => true, subscribe);
});
limitConnections(server, { max: maxConnections, callerShare });
server.on("error", (error) => parentPort?.postMessage({ error: error.message }));
server.listen({ host, port: 0 }, () => {
  const bound = server.address();
  parentPort?.postMessage({ port: typeof bound === "object" && bound ? bound.port : 0 });
});

let tick = Atomics.load(ticks, 0);
let tickMs = performance.now();

setInterval(() => {
  const nowMs = performance.now();
  const now = Atomics.load(ticks, 0);
  if (now !== tick) {
    tick = now;
    tickMs = nowMs;
  }
  const blockedMs = Math.round(nowMs - tickMs);
  if (blockedMs < minBlockedMs || blockedMs > busyMs) return;
  for (const socket of listeners) if (!socket.writableNeedDrain) socket.write(`${workerId} ${blockedMs}\n`);
}, reportIntervalMs);
