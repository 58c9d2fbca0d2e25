/** A gRPC connection to one etcd server. It connects on the first call and reconnects after a failure. */

import { createGrpcTransport } from "@connectrpc/connect-node";
import { allowOwnHost } from "../../src/run/residency/outbound/own-hosts.ts";
import { type EtcdClient, etcdClient } from "../../src/server/rpc/etcd-client.ts";
import { SessionPool } from "../host/network/http2-session-pool.ts";
import type { EtcdTls } from "./options.ts";

/** The size limit of an etcd response, which is far larger than a page of runs or a transaction response. */
const maxMessageBytes = 16 * 1024 * 1024;
const pingTimeoutMs = 1_000;

export interface EtcdConnection {
  readonly client: EtcdClient;
  /** Pings the server after a call timed out. If the ping times out too, closes the connection and fails its calls. */
  check(): void;
  close(): void;
}

/** Creates a lazy connection. `token` is called for each request to get the current auth token. */
export function connectToEtcd(
  baseUrl: string,
  tls: EtcdTls | undefined,
  token: () => string | undefined,
): EtcdConnection {
  allowOwnHost(new URL(baseUrl));
  // Pings are sent only on demand. etcd disconnects clients that ping every few seconds, and frequent lease renewals
  // already reveal a dead connection.
  const sessions = new SessionPool(baseUrl, { pingTimeoutMs, session: { settings: { enablePush: false }, ...tls } });
  const transport = createGrpcTransport({
    baseUrl,
    sessionManager: sessions,
    acceptCompression: [],
    readMaxBytes: maxMessageBytes,
    interceptors: [
      (next) => (request) => {
        // With this header, a server that has no leader fails the request immediately instead of waiting for one.
        request.header.set("hasleader", "true");
        const authToken = token();
        if (authToken !== undefined) request.header.set("token", authToken);
        return next(request);
      },
    ],
  });
  return { client: etcdClient(transport), check: () => sessions.check(), close: () => sessions.abort() };
}
