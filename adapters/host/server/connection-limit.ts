/** Limits a port's open connections, in total and per client. */
import type { Server, Socket } from "node:net";
import type { Logger } from "../../../src/ports.ts";
import { ClientQuota, type ClientQuotaOptions, clientKey } from "./client-quota.ts";

export interface ConnectionLimitOptions extends ClientQuotaOptions {
  readonly logger?: Pick<Logger, "log">;
}

/** Minimum time between warnings, so that a connection flood does not flood the log too. */
const warnIntervalMs = 60_000;

/** Closes new connections that exceed `max` or the client's share of it. */
export function limitConnections(server: Server, { logger, ...options }: ConnectionLimitOptions): void {
  const quota = new ClientQuota(options);
  let lastWarnedMs = Number.NEGATIVE_INFINITY;
  server.on("connection", (socket: Socket) => {
    const caller = clientKey(socket.remoteAddress);
    if (quota.tryAcquire(caller)) {
      socket.once("close", () => quota.release(caller));
      return;
    }
    socket.destroy();
    if (performance.now() - lastWarnedMs < warnIntervalMs) return;
    lastWarnedMs = performance.now();
    const text =
      "Rejecting new connections: the per-client or total connection limit has been reached. Behind a proxy, raise --max-client-connections or limits.clientConnectionsMax";
    logger?.log("warn", text, { from: caller });
  });
}
