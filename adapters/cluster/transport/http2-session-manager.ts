/** Connects to workers and coordinators with a connect timeout, a larger window and certificate regions. */

import type { ClientHttp2Session, ClientHttp2Stream, OutgoingHttpHeaders } from "node:http2";
import type { Socket } from "node:net";
import { TLSSocket } from "node:tls";
import { withoutAmbientRun } from "../../../src/run/residency/ambient-run.ts";
import { certificateRegions } from "../../host/auth/certificate-region.ts";
import type { ClientTls } from "../../host/auth/tls.ts";
import { SessionPool } from "../../host/network/http2-session-pool.ts";
import { maxSessionMegabytes, trackAbandonedBytes } from "../../host/network/http2-shutdown.ts";
import { processSettings } from "../../host/processes/detect-target-process.ts";
import { connectSocket } from "./connect-socket.ts";

export interface SessionOptions {
  /** The index of the child process to reach, if the worker uses `--processes`. */
  readonly process: number;
  readonly pingIntervalMs: number;
  readonly pingTimeoutMs: number;
  readonly connectTimeoutMs: number;
  /** The TLS settings for `https` addresses. */
  readonly tls?: ClientTls | undefined;
  /** If false, the connection never keeps the process alive. Default: true. */
  readonly keepAlive?: boolean | undefined;
}

/**
 * Stores the certificate's regions on the socket, because node:http2 exposes only a socket proxy without the
 * certificate.
 */
const regionsKey: unique symbol = Symbol("regions");
type SocketWithRegions = Socket & { [regionsKey]?: readonly string[] };

/** HTTP/2 flow-control window. With the default of 64 KiB, event batches stall waiting for round trips. */
const windowBytes = 1024 * 1024;

export class SessionManager extends SessionPool {
  readonly #host: string;
  readonly #regionsByPath = new Map<string, readonly string[]>();
  #goawayCount = 0;

  constructor(baseUrl: string, { connectTimeoutMs, process, tls, keepAlive = true, ...pings }: SessionOptions) {
    super(baseUrl, {
      ...pings,
      session: {
        settings: { enablePush: false, initialWindowSize: windowBytes, customSettings: processSettings(process) },
        maxSessionMemory: maxSessionMegabytes,
        createConnection: (url) => {
          const socket = recordCertificateRegions(connectSocket(url, tls, connectTimeoutMs));
          return keepAlive ? socket : unrefPermanently(socket);
        },
      },
      onConnect: (session) => {
        session.setLocalWindowSize(windowBytes);
        session.on("goaway", () => this.#goawayCount++);
      },
    });
    this.#host = new URL(baseUrl).host;
  }

  /** The number of GOAWAY frames received so far. */
  get retired(): number {
    return this.#goawayCount;
  }

  /** Returns the regions in the server certificate of the connection that last carried a request for `path`. */
  regionsFor(path: string): readonly string[] {
    return this.#regionsByPath.get(path) ?? [];
  }

  override async request(method: string, path: string, headers: OutgoingHttpHeaders): Promise<ClientHttp2Stream> {
    // Node omits the brackets around an IPv6 address in `:authority`, which servers reject.
    const allHeaders = { ...headers, ":authority": this.#host };
    // Runs share the connection, and the server applies their rules. Only a pinned process's guard checks it.
    const stream = await withoutAmbientRun(() => super.request(method, path, allHeaders));
    const session = stream.session as ClientHttp2Session | undefined;
    this.#regionsByPath.set(path, (session?.socket as SocketWithRegions | undefined)?.[regionsKey] ?? []);
    if (session) trackAbandonedBytes(session, stream, () => session.close());
    return stream;
  }
}

/** Records the certificate's regions once the handshake has verified it. */
function recordCertificateRegions(socket: SocketWithRegions): Socket {
  if (socket instanceof TLSSocket) {
    socket.once("secureConnect", () => {
      const { raw } = socket.getPeerCertificate();
      (socket as SocketWithRegions)[regionsKey] = socket.authorized && raw ? certificateRegions(raw) : [];
    });
  }
  return socket;
}

/** The session references its socket again for every stream and ping. */
function unrefPermanently(socket: Socket): Socket {
  socket.ref = () => socket;
  socket.unref();
  return socket;
}
