/** Reads one answer over as many connections as it takes. `reconnectingFetch` and `turnFetch` share it. */
import { invalid } from "../../../errors.ts";
import { sleep, systemPorts } from "../../../ports.ts";
import { type BackoffPolicy, backoffDelayMs } from "../../../util/backoff.ts";
import { orTimeout } from "../../../util/stream-keepalive.ts";

export type Fetch = (input: string | URL | Request, init?: RequestInit) => Promise<Response>;

export type CurrentHeaders = () => RequestInit["headers"] | PromiseLike<RequestInit["headers"]>;

/** Joins the bodies of one answer's connections. */
export interface AnswerReader {
  /** Where the next connection starts. Undefined if the answer cannot be continued. */
  position(): string | undefined;
  /** Yields what the page does not have yet. Throws unless the body completes the answer. */
  read(body: NonNullable<Response["body"]>, onProgress: () => void): AsyncGenerator<string | Uint8Array, void>;
}

interface Reconnection {
  readonly resume: (position: string) => Promise<Response>;
  readonly maxRetries: number;
  readonly signal: AbortSignal;
}

/** A failure that another connection would not repair. */
export class PermanentFailure extends Error {}

export const defaultMaxRetries = 20;
/** Three missed heartbeats mean that the replica's host is gone, which closes no connection. */
export const silenceMs = 15_000;
const backoff: BackoffPolicy = { initialMs: 100, maxMs: 5_000 };
export const unavailableStatuses: readonly number[] = [502, 503, 504];

export async function* readAnswer(
  first: Response,
  reader: AnswerReader,
  { resume, maxRetries, signal }: Reconnection,
): AsyncGenerator<string | Uint8Array, void> {
  const { timers, random } = systemPorts;
  let failures = 0;
  const onProgress = () => {
    failures = 0;
  };
  for (let connect = async () => first; ; failures++) {
    try {
      const { status, body } = await connect();
      if (status === 200 && body) return yield* reader.read(body, onProgress);
      await body?.cancel();
      const isPermanent = status >= 300 && status < 500 && status !== 408 && status !== 429;
      const advice =
        status === 401 ? " If tokens expire, give turnFetch or reconnectingFetch a `headers` function." : "";
      throw new (isPermanent ? PermanentFailure : Error)(
        `Failed to resume the answer: HTTP status ${status}.${advice}`,
      );
    } catch (thrown) {
      const position = reader.position();
      if (signal.aborted || thrown instanceof PermanentFailure || position === undefined || failures >= maxRetries)
        throw thrown;
      connect = () => resume(position);
    }
    if (failures > 0) await sleep(timers, backoffDelayMs(backoff, failures - 1, random), signal);
  }
}

/** Returns a response with the status and headers of `head`. Cancelling its body aborts `cancelled`. */
export function toResponse(
  pieces: AsyncIterator<string | Uint8Array, void>,
  head: Response,
  cancelled: AbortController,
): Response {
  const body = new ReadableStream<Uint8Array>({
    async pull(controller) {
      const { done, value } = await pieces.next();
      if (done) controller.close();
      else controller.enqueue(typeof value === "string" ? new TextEncoder().encode(value) : value);
    },
    cancel: () => cancelled.abort(),
  });
  return new Response(body, head);
}

/** Returns `send`, or the global `fetch`, with the current headers added to each request. */
export function withCurrentHeaders(send: Fetch | undefined, currentHeaders: CurrentHeaders | undefined): Fetch {
  const request: Fetch = send ?? ((input, init) => fetch(input, init));
  if (currentHeaders === undefined) return request;
  if (typeof currentHeaders !== "function") throw invalid("headers", "must be a function that returns headers");
  return async (input, init) => {
    const own = new Headers(init?.headers ?? (input instanceof Request ? input.headers : undefined));
    const headers = Object.fromEntries([...own, ...new Headers(await currentHeaders())]);
    return await request(input, { ...init, headers });
  };
}

export function checkMaxRetries(maxRetries: number): void {
  if (!Number.isInteger(maxRetries) || maxRetries < 0)
    throw invalid("maxRetries", "must be a whole number of at least 0");
}

/** `useChat` recognizes a disconnect by this class and the word "network". */
export function closedEarlyError(): TypeError {
  return new TypeError("The network connection closed before the answer ended.");
}

export async function sendWithRetries(
  send: () => Promise<Response>,
  retries: number,
  signal: AbortSignal,
): Promise<Response> {
  for (let failures = 0; failures < retries; failures++) {
    try {
      const response = await send();
      if (!unavailableStatuses.includes(response.status)) return response;
      await response.body?.cancel();
    } catch (thrown) {
      if (signal.aborted) throw thrown;
    }
    await sleep(systemPorts.timers, backoffDelayMs(backoff, failures, systemPorts.random), signal);
  }
  return await send();
}

/** The request is aborted with the error that is thrown, so `send` can tell a timeout from a cancellation. */
export async function sendWithTimeout(
  send: Fetch,
  url: string,
  init: RequestInit & { signal: AbortSignal },
  timeoutMs: number = silenceMs,
): Promise<Response> {
  const timedOut = new AbortController();
  const signal = AbortSignal.any([init.signal, timedOut.signal]);
  const response = await orTimeout(send(url, { ...init, signal }), systemPorts.timers, timeoutMs);
  if (response) return response;
  const error = timedOutError();
  timedOut.abort(error);
  throw error;
}

export function timedOutError(): TypeError {
  return new TypeError("The network request to the chat timed out.");
}
