/** The operations port: plain HTTP/1.1 for probes and scrapers. */

import { createServer } from "node:http";
import { matchesSecret, secretHeader } from "../auth/parent-authentication.ts";
import type { Address } from "../network/address.ts";
import { bind } from "../network/bind.ts";
import { CallLimiter } from "./call-limiter.ts";
import { clientKey } from "./client-quota.ts";
import { limitConnections } from "./connection-limit.ts";
import { createFetchListener } from "./fetch-listener.ts";
import type { Fetch } from "./request-listener.ts";
import type { Listener } from "./rpc-server.ts";

/** The port serves only a few probes and scrapers, so its limits are low. */
const maxConnections = 100;
const maxHeaderBytes = 16 * 1024;
const requestTimeoutMs = 10_000;
/** Responses are immediate, so a connection that is inactive for this long has stalled. */
const stalledMs = 30_000;
/** This limit includes requests pipelined on one connection. */
const callsMax = 200;
const heldBytesMax = 64 * 1024 * 1024;
const checkIntervalMs = 1_000;

/**
 * Starts the server. With a `secret`, only requests that carry it are served. Throws `FailedPrecondition` if binding
 * fails.
 */
export async function startOperationsServer(wanted: Address, fetch: Fetch, secret?: string): Promise<Listener> {
  const listener = createFetchListener((request) => {
    const allowed = secret === undefined || matchesSecret(secret, request.headers.get(secretHeader) ?? "");
    return allowed ? fetch(request) : new Response(null, { status: 403 });
  });
  const timeouts = {
    requestTimeout: requestTimeoutMs,
    headersTimeout: requestTimeoutMs,
    connectionsCheckingInterval: checkIntervalMs,
  };
  const calls = new CallLimiter({
    callsMax,
    heldBytesMax,
    requestMs: requestTimeoutMs,
    stalledMs,
    callerOf: ({ socket }) => clientKey(socket.remoteAddress),
  });
  const limited = calls.limit((request, response) => void listener(request, response));
  const server = createServer({ maxHeaderSize: maxHeaderBytes, ...timeouts }, limited);
  server.timeout = stalledMs;
  limitConnections(server, { max: maxConnections });
  server.once("close", () => calls.close());
  const address = await bind(server, wanted);
  return {
    address,
    async close({ graceMs = 0 } = {}) {
      const closed = new Promise<void>((resolve) => server.close(() => resolve()));
      const forceClose = setTimeout(() => server.closeAllConnections(), graceMs);
      await closed;
      clearTimeout(forceClose);
    },
  };
}
