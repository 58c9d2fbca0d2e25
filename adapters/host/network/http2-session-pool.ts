/**
 * Supplies a connect-node transport with a connection to one server, and replaces it when it fails or is retired.
 *
 * connect-node's own `Http2SessionManager` (2.2.0) cannot be used, because it can end the process:
 *
 * 1. Call A pings a silent server before using the connection, and the ping times out.
 * 2. Call B finds the connection closed and opens another.
 * 3. A opens a third. The manager removes the listeners of B's, whose connect timeout is then an unhandled error.
 */
import type { ClientHttp2Stream, OutgoingHttpHeaders } from "node:http2";
import { Code, ConnectError } from "@connectrpc/connect";
import { ClientSession, type ClientSessionOptions } from "./http2-client-session.ts";

/** The most connections that one call tries, if each ends before the call is sent. */
const maxConnectionsPerCall = 3;

export class SessionPool {
  /** The server's origin. */
  readonly authority: string;
  readonly #options: ClientSessionOptions;
  /** Includes retired connections, until their last stream ends. */
  readonly #sessions: Set<ClientSession> = new Set();
  #current: ClientSession | undefined;
  #aborts = 0;

  constructor(url: string, options: ClientSessionOptions) {
    this.authority = new URL(url).origin;
    this.#options = options;
  }

  async request(method: string, path: string, headers: OutgoingHttpHeaders): Promise<ClientHttp2Stream> {
    const aborts = this.#aborts;
    for (let tries = 0; tries < maxConnectionsPerCall; tries++) {
      const session = this.#current?.acceptsRequests ? this.#current : this.#connect();
      if (session.isConnecting) await session.connected;
      else if (session.needsPing) await session.ping();
      if (aborts !== this.#aborts) throw abortedError();
      if (session.acceptsRequests) return session.request({ ...headers, ":method": method, ":path": path });
    }
    throw new ConnectError("the server keeps closing new connections", Code.Unavailable);
  }

  notifyResponseByteRead(stream: ClientHttp2Stream): void {
    for (const session of this.#sessions) if (session.owns(stream)) session.markAlive();
  }

  /** Closes the connection unless the server answers a ping. Call it after a call has timed out. */
  check(): void {
    if (this.#current?.isConnecting) this.#current.destroy(abortedError());
    else void this.#current?.ping();
  }

  /** Closes all connections and fails their calls. A later call connects again. */
  abort(): void {
    this.#aborts++;
    for (const session of this.#sessions) session.destroy(abortedError());
  }

  #connect(): ClientSession {
    const session: ClientSession = new ClientSession(this.authority, this.#options, () => {
      this.#sessions.delete(session);
      if (this.#current === session) this.#current = undefined;
    });
    this.#sessions.add(session);
    this.#current = session;
    return session;
  }
}

function abortedError(): ConnectError {
  return new ConnectError("connection aborted", Code.Canceled);
}
