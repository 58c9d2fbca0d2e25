/** One outgoing HTTP/2 connection, which notices a silent server and never raises an unhandled error. */
import {
  type ClientHttp2Session,
  type ClientHttp2Stream,
  connect,
  constants,
  type OutgoingHttpHeaders,
  type SecureClientSessionOptions,
} from "node:http2";
import { Code, ConnectError } from "@connectrpc/connect";

export interface ClientSessionOptions {
  readonly session: SecureClientSessionOptions;
  /** Time without traffic after which the server is pinged, if a stream is open or about to be. Default: never. */
  readonly pingIntervalMs?: number;
  /** How long the server may stay silent after a ping before the connection is closed. */
  readonly pingTimeoutMs: number;
  /** Called once for each connection, when it is established. */
  readonly onConnect?: (session: ClientHttp2Session) => void;
}

export class ClientSession {
  /** Rejects if the connection ends before it is established. */
  readonly connected: Promise<void>;
  readonly #session: ClientHttp2Session;
  readonly #pingIntervalMs: number;
  readonly #pingTimeoutMs: number;
  readonly #rejectConnect: (reason: unknown) => void;
  #isConnected = false;
  #receivedGoAway = false;
  #streams = 0;
  #lastAliveMs = 0;
  #ping: PromiseWithResolvers<void> | undefined;
  #keepAliveTimer: NodeJS.Timeout | undefined;

  constructor(authority: string, options: ClientSessionOptions, onClose: () => void) {
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    this.connected = promise;
    this.#rejectConnect = reject;
    this.#pingIntervalMs = options.pingIntervalMs ?? Number.POSITIVE_INFINITY;
    this.#pingTimeoutMs = options.pingTimeoutMs;
    const session = connect(authority, options.session);
    this.#session = session;
    const onEnd = (error?: unknown) => {
      reject(error ?? new ConnectError("the connection closed before it was established", Code.Unavailable));
      clearTimeout(this.#keepAliveTimer);
      this.#ping?.resolve();
      onClose();
    };
    // This listener is never removed: a session can fail long after it has been replaced. Its streams fail by themselves.
    session.on("error", onEnd);
    session.once("close", () => onEnd());
    session.once("connect", () => {
      if (session.destroyed) return;
      this.#isConnected = true;
      this.markAlive();
      options.onConnect?.(session);
      this.#updateRef();
      resolve();
    });
    session.on("goaway", () => {
      this.#receivedGoAway = true;
      // Node would wait for the server to close the socket.
      if (this.#streams === 0) this.destroy(new ConnectError("the server closed the connection", Code.Unavailable));
    });
  }

  get isConnecting(): boolean {
    return !this.#isConnected;
  }

  get acceptsRequests(): boolean {
    return !this.#receivedGoAway && !this.#session.closed && !this.#session.destroyed;
  }

  /** True if the server has been quiet for so long that the connection may be dead. */
  get needsPing(): boolean {
    return performance.now() - this.#lastAliveMs >= this.#pingIntervalMs;
  }

  /** Records that the server has sent something. */
  markAlive(): void {
    this.#lastAliveMs = performance.now();
  }

  owns(stream: ClientHttp2Stream): boolean {
    return stream.session === this.#session;
  }

  request(headers: OutgoingHttpHeaders): ClientHttp2Stream {
    const stream = this.#session.request(headers);
    this.#streams++;
    this.#updateRef();
    this.#scheduleKeepAlive();
    // The transport reports the error, but has yet to add its listener.
    stream.on("error", () => {});
    stream.once("response", () => this.markAlive());
    stream.once("close", () => {
      this.#streams--;
      this.#updateRef();
    });
    return stream;
  }

  /** Resolves once the server has shown that it is alive, or the connection has been closed because it did not. */
  ping(): Promise<void> {
    if (this.#ping || !this.#canPing) return this.#ping?.promise ?? Promise.resolve();
    const ping = Promise.withResolvers<void>();
    const sentMs = performance.now();
    const onTimeout = () => {
      if (this.#ping !== ping) return;
      if (this.#lastAliveMs < sentMs) this.destroy(new ConnectError("PING timed out", Code.Unavailable));
      ping.resolve();
    };
    // If the event loop was blocked, the reply may be waiting in the socket.
    const timer = setTimeout(() => setImmediate(onTimeout), this.#pingTimeoutMs);
    timer.unref();
    this.#ping = ping;
    this.#updateRef();
    void ping.promise.then(() => {
      clearTimeout(timer);
      this.#ping = undefined;
      this.#updateRef();
    });
    const onReply = (error: Error | null) => {
      if (!error) this.markAlive();
      if (!error || !this.acceptsRequests) ping.resolve();
    };
    // Node cannot send PING after GOAWAY, but a server must also acknowledge SETTINGS (RFC 9113, section 6.5.3).
    if (this.acceptsRequests) this.#session.ping(onReply);
    else this.#session.settings({}, onReply);
    return ping.promise;
  }

  /** Closes the connection immediately. Its streams fail with `reason`. */
  destroy(reason: ConnectError): void {
    this.#rejectConnect(reason);
    this.#ping?.resolve();
    if (this.#session.destroyed) return;
    // The socket stays open while it has unsent data, which a silent host never acknowledges.
    if (this.#isConnected) this.#session.unref();
    this.#session.destroy(reason, constants.NGHTTP2_CANCEL);
  }

  /** After GOAWAY, Deno reports no acknowledgement of SETTINGS, so a live server would seem silent. */
  get #canPing(): boolean {
    return "Deno" in globalThis ? this.acceptsRequests : !this.#session.destroyed;
  }

  #scheduleKeepAlive(): void {
    if (this.#keepAliveTimer || this.#streams === 0 || !this.#canPing) return;
    if (!Number.isFinite(this.#pingIntervalMs)) return;
    const check = async () => {
      if (this.#streams > 0 && this.needsPing) await this.ping();
      this.#keepAliveTimer = undefined;
      this.#scheduleKeepAlive();
    };
    this.#keepAliveTimer = setTimeout(check, Math.max(1, this.#lastAliveMs + this.#pingIntervalMs - performance.now()));
    this.#keepAliveTimer.unref();
  }

  /** An idle connection does not keep the process alive. */
  #updateRef(): void {
    if (this.#session.destroyed) return;
    if (this.#streams > 0 || this.#ping) this.#session.ref();
    else this.#session.unref();
  }
}
