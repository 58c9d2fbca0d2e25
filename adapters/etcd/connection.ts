/** A gRPC connection to one etcd server. It connects on the first call and reconnects after a failure. */
import type { ClientHttp2Session, ClientHttp2Stream } from "node:http2";
import { createGrpcTransport, Http2SessionManager } from "@connectrpc/connect-node";
import type { Timers } from "../../src/ports.ts";
import { type EtcdClient, etcdClient } from "../../src/rpc/etcd-client.ts";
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
  timers: Timers,
  token: () => string | undefined,
): EtcdConnection {
  const sessions = new PingingSessionManager(baseUrl, timers, tls);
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

/**
 * A session manager that pings only on demand. etcd disconnects clients that ping every few seconds, and frequent lease
 * renewals already reveal a dead connection.
 */
class PingingSessionManager extends Http2SessionManager {
  readonly #timers: Timers;
  #session: ClientHttp2Session | undefined;
  #isChecking = false;

  constructor(baseUrl: string, timers: Timers, tls: EtcdTls | undefined) {
    super(baseUrl, {}, { settings: { enablePush: false }, ...tls });
    this.#timers = timers;
  }

  override async request(...call: Parameters<Http2SessionManager["request"]>): Promise<ClientHttp2Stream> {
    const stream = await super.request(...call);
    this.#session = stream.session as ClientHttp2Session | undefined;
    return stream;
  }

  check(): void {
    const session = this.#session;
    if (this.state() === "connecting") this.abort();
    if (this.#isChecking || !session || session.destroyed || session.closed) return;
    this.#isChecking = true;
    const settle = () => {
      cancel();
      this.#isChecking = false;
    };
    const cancel = this.#timers.after(pingTimeoutMs, () => {
      settle();
      if (session === this.#session) this.abort();
    });
    // A ping error means that the connection closed, which its pending calls report themselves.
    session.ping(settle);
  }
}
