/**
 * The shared port of `--processes`. Routes each connection to the child process it requests, or else to the least busy
 * one. A coordinator must reconnect to the process that has its runs, which `node:cluster` and `SO_REUSEPORT` cannot guarantee,
 * and extra ports would complicate firewalls.
 */

import type { Socket } from "node:net";
import type { Logger } from "../../../src/ports.ts";
import { prependSecret } from "../auth/parent-authentication.ts";
import { createSocketServer, type TlsOptions } from "../auth/tls.ts";
import type { Address } from "../network/address.ts";
import { bind } from "../network/bind.ts";
import { peek } from "../network/protocol-detection.ts";
import { proxyToLoopback } from "../network/proxy-to-loopback.ts";
import { limitConnections } from "../server/connection-limit.ts";
import { connectionQuota, defaultFirstBytesMs, type Listener, type PortLimits } from "../server/rpc-server.ts";
import { detectTargetProcess, type Route } from "./detect-target-process.ts";

/** A running child process and its loopback ports. */
export interface Backend {
  readonly index: number;
  readonly workerId: string;
  /** Authenticates connections to its ports. */
  readonly secret: string;
  readonly rpcPort: number;
  /** The port of the child's liveness thread. */
  readonly pulsePort?: number;
  /** Whether the process passed its last readiness check. */
  readonly ready: boolean;
}

export interface ConnectionRouterOptions {
  readonly address: Address;
  /** TLS terminates here. Loopback connections to the children are authenticated but not encrypted. */
  readonly tls?: TlsOptions | undefined;
  readonly logger: Logger;
  /** Only the connection limits apply here. */
  readonly limits?: PortLimits | undefined;
  backends(): readonly Backend[];
}

/** Starts the router. Throws `FailedPrecondition` if the address cannot be bound. */
export async function startConnectionRouter({
  tls,
  logger,
  limits = {},
  ...options
}: ConnectionRouterOptions): Promise<Listener> {
  const sockets = new Map<Socket, Backend | undefined>();
  const load = ({ index }: Backend) => [...sockets.values()].filter((other) => other?.index === index).length;
  const server = createSocketServer({ tls, logger, handshakeMs: defaultFirstBytesMs }, (socket) => {
    sockets.set(socket, undefined);
    socket.on("close", () => sockets.delete(socket));
    socket.on("error", () => {});
    peek(socket, defaultFirstBytesMs, detectTargetProcess, (first, route) => {
      const target = selectBackend(route, options.backends(), load);
      const port = route.to === "pulse" ? target?.pulsePort : target?.rpcPort;
      // The process may be restarting. Closing the connection lets the client retry without waiting.
      if (!target || port === undefined) {
        socket.destroy();
        return;
      }
      sockets.set(socket, target);
      proxyToLoopback(socket, prependSecret(target.secret, first), port);
    });
  });
  limitConnections(server, { ...connectionQuota(limits), logger });
  const address = await bind(server, options.address);
  return {
    address,
    async close() {
      const closed = new Promise<void>((resolve) => server.close(() => resolve()));
      for (const socket of sockets.keys()) socket.destroy();
      await closed;
    },
  };
}

function selectBackend(
  route: Route,
  backends: readonly Backend[],
  load: (process: Backend) => number,
): Backend | undefined {
  if (route.to === "process") return backends.find(({ index }) => index === route.index);
  if (route.to === "pulse") return backends.find(({ workerId }) => workerId === route.workerId);
  return backends.toSorted((a, b) => Number(b.ready) - Number(a.ready) || load(a) - load(b))[0];
}
