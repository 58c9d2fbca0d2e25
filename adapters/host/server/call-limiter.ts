/** Limits the in-flight calls on a port by count, buffered bytes and time. */
import type { IncomingMessage, ServerResponse } from "node:http";
import { constants, type Http2ServerRequest, type Http2ServerResponse, type Http2Session } from "node:http2";
import { watchForStall } from "../network/stalled-client-detection.ts";
import { ClientQuota } from "./client-quota.ts";

type Request = IncomingMessage | Http2ServerRequest;
type Response = ServerResponse | Http2ServerResponse;
export type RequestListener = (request: Request, response: Response) => void;

export interface CallLimiterOptions {
  readonly callsMax: number;
  /** Limit on buffered bytes, applied separately to incomplete requests and to unsent responses. */
  readonly heldBytesMax: number;
  readonly callerShare?: number | undefined;
  /** How long a message may take to arrive. */
  readonly requestMs: number;
  /** How long a client may leave a pending response unread. */
  readonly stalledMs: number;
  callerOf(request: Request): string;
}

/** Messages up to this size are exempt from the byte limit, because the call limit already bounds their total. */
const quotaExemptBytes = 16 * 1024;
const sweepMs = 1_000;
const maxRejections = 100;
const trailingBodyGraceMs = 1_000;
const bodylessMethods: readonly (string | undefined)[] = ["GET", "HEAD", "OPTIONS"];

export class CallLimiter {
  readonly #options: CallLimiterOptions;
  readonly #callQuota: ClientQuota;
  readonly #byteQuota: ClientQuota;
  readonly #active: Map<Request, LimitedCall> = new Map();
  readonly #rejections: WeakMap<Http2Session, number> = new WeakMap();
  readonly #timer: NodeJS.Timeout;

  constructor(options: CallLimiterOptions) {
    const { callsMax, heldBytesMax, callerShare, requestMs } = options;
    this.#options = options;
    this.#callQuota = new ClientQuota({ max: callsMax, callerShare });
    this.#byteQuota = new ClientQuota({ max: heldBytesMax, callerShare });
    // `setImmediate` lets a previously blocked event loop read pending input before deadlines are checked.
    this.#timer = setInterval(() => setImmediate(() => this.#sweep()), Math.min(sweepMs, requestMs));
    this.#timer.unref();
  }

  /** Wraps a listener. Calls over the limit are rejected before they start, so clients can safely retry them. */
  limit(listener: RequestListener): RequestListener {
    return (request, response) => {
      if (!("stream" in response)) {
        this.#begin(request, response, listener);
        return;
      }
      // Deferring makes a rapid reset attack (CVE-2023-44487) cheap: most of its streams are closed by then.
      setImmediate(() => {
        const { destroyed, closed } = response.stream;
        if (!destroyed && !closed) this.#begin(request, response, listener);
      });
    };
  }

  get(request: Request): LimitedCall | undefined {
    return this.#active.get(request);
  }

  close(): void {
    clearInterval(this.#timer);
  }

  #begin(request: Request, response: Response, listener: RequestListener): void {
    const caller = this.#options.callerOf(request);
    if (!this.#callQuota.tryAcquire(caller)) {
      this.#reject(response);
      return;
    }
    const call = new LimitedCall(caller, response, this.#byteQuota, this.#options.requestMs);
    if (isFullyReceived(request)) call.expectData(false);
    this.#active.set(request, call);
    response.once("close", () => {
      this.#active.delete(request);
      this.#callQuota.release(caller);
      call.reserveBytes(0);
    });
    // A client that is still sending after the response gets a short grace period. Unread data would block its
    // connection.
    ("stream" in response ? response.stream : response).once("finish", () => call.end());
    if ("stream" in response) {
      watchForStall(response.stream, this.#options.stalledMs, () => abortResponse(response, constants.NGHTTP2_CANCEL));
    }
    listener(request, response);
  }

  /** Rejects a call. A connection with too many rejections is closed, so that its further calls cost nothing. */
  #reject(response: Response): void {
    const session = "stream" in response ? response.stream.session : undefined;
    abortResponse(response, constants.NGHTTP2_REFUSED_STREAM);
    if (!session || session.closed) return;
    const count = (this.#rejections.get(session) ?? 0) + 1;
    this.#rejections.set(session, count);
    if (count > maxRejections) session.close();
  }

  #sweep(): void {
    const { heldBytesMax: max, callerShare } = this.#options;
    const unsent = new ClientQuota({ max, callerShare });
    const nowMs = performance.now();
    for (const [request, call] of this.#active) {
      const isLate = nowMs > call.deadlineMs && !isFullyReceived(request);
      const bytes = call.unsentBytes;
      if (isLate || (bytes > quotaExemptBytes && !unsent.tryAcquire(call.caller, bytes)))
        abortResponse(call.response, constants.NGHTTP2_CANCEL);
    }
  }
}

export class LimitedCall {
  readonly caller: string;
  readonly response: Response;
  readonly #byteQuota: ClientQuota;
  readonly #requestMs: number;
  #bytes = 0;
  #ended = false;
  /** The time by which the client's current message must have arrived. */
  deadlineMs: number;

  constructor(caller: string, response: Response, byteQuota: ClientQuota, requestMs: number) {
    this.caller = caller;
    this.response = response;
    this.#byteQuota = byteQuota;
    this.#requestMs = requestMs;
    this.deadlineMs = performance.now() + requestMs;
  }

  get unsentBytes(): number {
    return "stream" in this.response ? this.response.stream.writableLength : this.response.writableLength;
  }

  /** Records the buffered size of an incomplete message. Returns false if that exceeds the quota. */
  reserveBytes(bytes: number): boolean {
    const counted = bytes > quotaExemptBytes ? bytes : 0;
    if (counted === this.#bytes) return true;
    this.#byteQuota.release(this.caller, this.#bytes);
    const fits = counted === 0 || this.#byteQuota.tryAcquire(this.caller, counted);
    this.#bytes = fits ? counted : 0;
    return fits;
  }

  /** Closes the call in both directions, whatever its handler or client is doing. */
  reset(): void {
    abortResponse(this.response, constants.NGHTTP2_CANCEL);
  }

  /** Marks the response as sent, which starts the grace period for the rest of the request. */
  end(): void {
    this.#ended = true;
    this.deadlineMs = performance.now() + trailingBodyGraceMs;
  }

  /** Starts or clears the deadline, depending on whether the client still has data to send. */
  expectData(isExpected: boolean): void {
    if (this.#ended) return;
    if (!isExpected) this.deadlineMs = Number.POSITIVE_INFINITY;
    else if (this.deadlineMs === Number.POSITIVE_INFINITY) this.deadlineMs = performance.now() + this.#requestMs;
  }
}

/** Returns true if the whole request has arrived, whether or not it has been read. */
function isFullyReceived(request: Request): boolean {
  return (
    bodylessMethods.includes(request.method) ||
    request.complete ||
    ("stream" in request && request.stream.endAfterHeaders)
  );
}

function abortResponse(response: Response, code: number): void {
  if (!("stream" in response)) {
    response.socket?.destroy();
    return;
  }
  const { stream } = response;
  stream.close(code);
  // Older Node versions keep the stream open until the request is fully read, which may never happen.
  setImmediate(() => stream.destroy());
}
