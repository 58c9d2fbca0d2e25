/**
 * Serves gRPC, gRPC-web and Connect on one port, over HTTP/2 and HTTP/1.1, on Node, Deno and Bun.
 *
 * node:net or node:tls accepts each connection, and its first bytes identify the protocol. HTTP/2 is handed to a
 * node:http2 server that does not listen. HTTP/1.1 goes to a node:http server on a loopback port. Node hands the socket
 * over, which saves two system calls per streamed event. The others proxy it, because Bun enforces timeouts and Deno
 * keeps connections alive only for sockets that the server has accepted itself. If Deno does not permit the loopback
 * port, sockets are handed over there too, and each serves one request.
 */

import { createServer as createHttpServer, type Server as HttpServer } from "node:http";
import { createServer as createHttp2Server, type Http2Server, type ServerHttp2Session } from "node:http2";
import type { Server, Socket } from "node:net";
import { type Access, readAccessOption } from "../../../src/run/auth/grant.ts";
import { shutdownError } from "../../../src/run/errors/shutdown-error.ts";
import { maxMessageBytes } from "../../../src/server/rpc/limits/request-field-limits.ts";
import { peekAfterSecret } from "../auth/parent-authentication.ts";
import { type Exposure, exposureOf } from "../auth/port-exposure.ts";
import { createSocketServer, type TlsOptions } from "../auth/tls.ts";
import { isPermitted } from "../deno-permissions.ts";
import type { Address } from "../network/address.ts";
import { bind } from "../network/bind.ts";
import { Http1Drain } from "../network/http1-drain.ts";
import { closeWhenIdle } from "../network/http2-idle-timeout.ts";
import { keepalive } from "../network/http2-keepalive.ts";
import { closeGracefully, maxSessionMegabytes, trackAbandonedBytes } from "../network/http2-shutdown.ts";
import { isHttp2 } from "../network/protocol-detection.ts";
import { defaultStalledMs, proxyToLoopback } from "../network/proxy-to-loopback.ts";
import { watchForStall } from "../network/stalled-client-detection.ts";
import { CallLimiter, type RequestListener } from "./call-limiter.ts";
import { type ClientQuotaOptions, clientKey } from "./client-quota.ts";
import { limitConnections } from "./connection-limit.ts";
import { createRequestListener, type HandlerOptions } from "./request-listener.ts";

/** Resource limits for a port. The defaults are well above what coordinators and browsers need. */
export interface PortLimits {
  /** Maximum open connections. Further ones are closed immediately. Default: 5,000, or twice `clientConnectionsMax` if more. */
  readonly connectionsMax?: number | undefined;
  /** Maximum open connections from one address, such as a reverse proxy. Default: `callerShare` of `connectionsMax`. */
  readonly clientConnectionsMax?: number | undefined;
  /** Maximum concurrent calls. Further ones are rejected. Default: 10,000, or twice `connectionsMax` if more. */
  readonly callsMax?: number;
  /** Maximum buffered bytes, applied separately to incomplete requests and unsent responses. Default: 256 MiB. */
  readonly heldBytesMax?: number;
  /**
   * The fraction of each limit that one client address may use. Set it to 1 behind a load balancer or proxy, where all
   * connections share an address. Default: 0.5.
   */
  readonly callerShare?: number | undefined;
  /** Time allowed for a new connection to send its first bytes. Default: 10,000. */
  readonly firstBytesMs?: number;
  /** Time allowed for a request's headers or a single message to arrive. Default: 60,000. */
  readonly requestMs?: number;
  /** How long a client may leave a pending response unread. Default: 30,000. */
  readonly stalledMs?: number;
  /** How long a connection may stay open without a call. Default: 300,000. HTTP/1.1 is capped at 75,000. */
  readonly idleMs?: number;
}

export interface ListenOptions
  extends PortLimits,
    Omit<HandlerOptions, "shutdown" | "readMaxBytes" | "calls" | "access"> {
  /** The address to bind. Port 0 picks a free port. */
  readonly address: Address;
  /** Default: plaintext. */
  readonly tls?: TlsOptions | undefined;
  /** Without it, a plaintext loopback port accepts only loopback names in the Host header. `open` accepts a proxy's too. */
  readonly access?: Access | "open" | undefined;
  /** In a child process of `--processes`, that of the parent's port. */
  readonly exposure?: Exposure | undefined;
  /** In a child process of `--processes`, every connection must start with this secret from the parent. */
  readonly secret?: string | undefined;
  /** Maximum message size. Default: 18 MiB. */
  readonly readMaxBytes?: number;
  /** Maximum concurrent streams per connection. Default: 1,000. */
  readonly streamsMax?: number;
  /** Time without traffic after which an HTTP/2 connection is pinged. Default: 30,000. */
  readonly keepaliveMs?: number;
}

export interface Listener {
  /** The bound address, including the assigned port. */
  readonly address: Address;
  /** Stops accepting connections, and aborts calls that are still running after `graceMs` (default 0). */
  close(options?: { graceMs?: number }): Promise<void>;
}

export interface RpcListener extends Listener {
  /** Asks clients to make new calls on new connections. In-flight calls continue. */
  retire(): void;
}

export const defaultMaxMessageBytes: number = maxMessageBytes;
/** A browser tab holds two or three streams, and a proxy gets half of the connections. */
const defaultMaxConnections = 5000;
const defaultMaxStreams = 1000;
export const defaultFirstBytesMs = 10_000;
const defaultKeepaliveMs = 30_000;
const defaultMaxCalls = 10_000;
const defaultMaxBufferedBytes = 256 * 1024 * 1024;
const defaultRequestMs = 60_000;
const defaultIdleMs = 300_000;
/** Longer than the 60 s for which nginx and AWS ALB reuse an idle connection: closing first causes sporadic 502s. */
const http1KeepAliveMs = 75_000;
/** How often HTTP/1.1 connections are checked for timeouts. */
const checkIntervalMs = 1_000;
const maxHeaderBytes = 16 * 1024;
/** HTTP/2 flow-control window. With the default of 64 KiB, event batches stall waiting for round trips. */
const windowBytes = 1024 * 1024;
/** Extra time after the grace period for aborted streams to send their error. */
const abortGraceMs = 200;
const canAdoptHttp1 = !("Deno" in globalThis || "Bun" in globalThis);

/** Applies the defaults to a port's connection limits. */
export function connectionQuota({ connectionsMax, clientConnectionsMax, callerShare }: PortLimits): ClientQuotaOptions {
  const max = connectionsMax ?? Math.max(defaultMaxConnections, 2 * (clientConnectionsMax ?? 0));
  return { max, maxPerClient: clientConnectionsMax, callerShare };
}

/** Starts the server. Throws `FailedPrecondition` if the address cannot be bound. */
export async function listen(options: ListenOptions): Promise<RpcListener> {
  const shutdown = new AbortController();
  const readMaxBytes = options.readMaxBytes ?? defaultMaxMessageBytes;
  const { tls, logger, callerShare, firstBytesMs = defaultFirstBytesMs, requestMs = defaultRequestMs } = options;
  const connections = connectionQuota(options);
  const { stalledMs = defaultStalledMs, idleMs = defaultIdleMs } = options;
  /** Maps the source port of each proxied HTTP/1.1 connection to the original client. */
  const proxiedClients = new Map<number, string>();
  const sockets = new Set<Socket>();
  const calls = new CallLimiter({
    callsMax: options.callsMax ?? Math.max(defaultMaxCalls, 2 * connections.max),
    heldBytesMax: options.heldBytesMax ?? defaultMaxBufferedBytes,
    callerShare,
    requestMs,
    stalledMs,
    callerOf: (request) =>
      ("stream" in request || sockets.has(request.socket)
        ? clientKey(request.socket.remoteAddress)
        : proxiedClients.get(request.socket.remotePort ?? 0)) ?? "",
  });
  const { exposure = exposureOf(options.address.host, tls) } = options;
  const { hosts = !options.access && exposure === "local-pages" ? "loopback" : undefined } = options;
  const access = readAccessOption(options.access ?? "open");
  const api = createRequestListener({ ...options, access, hosts, readMaxBytes, shutdown: shutdown.signal, calls });
  const handler = calls.limit(api);

  const sessions = new Set<ServerHttp2Session>();
  const h2 = http2Server(handler, options.streamsMax ?? defaultMaxStreams, (session) => {
    sessions.add(session);
    session.on("close", () => sessions.delete(session));
    keepalive(session, options.keepaliveMs ?? defaultKeepaliveMs);
    closeWhenIdle(session, idleMs);
  });
  const timeouts = {
    headersTimeout: requestMs,
    requestTimeout: requestMs,
    connectionsCheckingInterval: checkIntervalMs,
  };
  const h1 = createHttpServer({ maxHeaderSize: maxHeaderBytes, ...timeouts }, (request, response) => {
    const isAdopted = sockets.has(request.socket);
    h1Drain.track(response);
    if (!inner) response.setHeader("connection", "close");
    if (isAdopted) watchForStall(response, stalledMs, () => request.socket.destroy());
    // A direct connection to the loopback port has bypassed TLS and must be rejected.
    if (isAdopted || proxiedClients.has(request.socket.remotePort ?? 0)) handler(request, response);
    else request.socket.destroy();
  });
  const h1Drain: Http1Drain = new Http1Drain(h1);
  h1.keepAliveTimeout = Math.min(http1KeepAliveMs, idleMs);
  h1.maxConnections = connections.max;
  const inner = await bindLoopbackIfPermitted(h1);

  const server = createSocketServer({ tls, logger, handshakeMs: firstBytesMs }, (socket) => {
    sockets.add(socket);
    socket.on("close", () => sockets.delete(socket));
    socket.on("error", () => {});
    peekAfterSecret(socket, { secret: options.secret, timeoutMs: firstBytesMs }, isHttp2, (first, http2) => {
      if (http2) adopt(h2, socket, first);
      else if (canAdoptHttp1 || !inner) adopt(h1, socket, first);
      else proxyToLoopback(socket, first, inner.port, { stalledMs, onOpen: (port) => registerClient(socket, port) });
    });
  });
  const registerClient = (socket: Socket, port: number) => {
    proxiedClients.set(port, clientKey(socket.remoteAddress));
    socket.once("close", () => proxiedClients.delete(port));
  };
  limitConnections(server, { ...connections, logger });
  server.once("close", () => calls.close());
  try {
    const address = await bind(server, options.address);
    return {
      address,
      retire() {
        closeSessions(sessions);
        h1Drain.retire();
      },
      close: ({ graceMs = 0 } = {}) => close({ server, h1, h1Drain, sessions, sockets, shutdown }, graceMs),
    };
  } catch (thrown) {
    h1.close();
    throw thrown;
  }
}

async function bindLoopbackIfPermitted(server: HttpServer): Promise<Address | undefined> {
  const host = "127.0.0.1";
  if (isPermitted({ name: "net", host })) return await bind(server, { host, port: 0 });
  // The server starts checking its timeouts on this event.
  server.emit("listening");
  return undefined;
}

function http2Server(
  handler: RequestListener,
  streamsMax: number,
  onSession: (session: ServerHttp2Session) => void,
): Http2Server {
  const settings = {
    maxConcurrentStreams: streamsMax,
    maxHeaderListSize: maxHeaderBytes,
    initialWindowSize: windowBytes,
    enablePush: false,
  };
  const server = createHttp2Server({ settings, maxSessionMemory: maxSessionMegabytes }, handler);
  server.on("session", (session) => {
    session.on("error", () => {});
    session.setLocalWindowSize(windowBytes);
    session.on("stream", (stream) => trackAbandonedBytes(session, stream, () => closeGracefully(session)));
    onSession(session);
  });
  return server;
}

function adopt(server: Server, socket: Socket, first: Uint8Array): void {
  socket.unshift(first);
  server.emit("connection", socket);
  queueMicrotask(() => socket.resume());
}

function closeSessions(sessions: ReadonlySet<ServerHttp2Session>): void {
  for (const session of sessions) closeGracefully(session);
}

interface ServerResources {
  readonly server: Server;
  readonly h1: HttpServer;
  readonly h1Drain: Http1Drain;
  readonly sessions: ReadonlySet<ServerHttp2Session>;
  readonly sockets: ReadonlySet<Socket>;
  readonly shutdown: AbortController;
}

async function close(resources: ServerResources, graceMs: number): Promise<void> {
  const { server, h1, h1Drain, sessions, sockets, shutdown } = resources;
  const closed = new Promise<void>((resolve) => server.close(() => resolve()));
  closeSessions(sessions);
  const forceClose = () => {
    for (const socket of sockets) socket.destroy();
    h1.closeAllConnections();
  };
  let timer = setTimeout(() => {
    shutdown.abort(shutdownError("the server is stopping"));
    // The extra time starts once the abort has been handled, which in a busy process could take all of it.
    timer = setTimeout(() => {
      timer = setTimeout(forceClose, abortGraceMs);
    });
  }, graceMs);
  await h1Drain.close(graceMs, closed);
  clearTimeout(timer);
}
