import { invalid } from "../../../errors.ts";
import { sleep, systemPorts } from "../../../ports.ts";
import { type BackoffPolicy, backoffDelayMs } from "../../../util/backoff.ts";
import { orTimeout } from "../../../util/stream-keepalive.ts";
import { doneEvent, formatChunk, reconnectHeader, type UIChunk } from "../ui-stream/ui-stream-protocol.ts";
import { ReplayFilter } from "./replay-filter.ts";

/** Options for `reconnectingFetch`. */
export interface ReconnectingFetchOptions {
  /** Sends the requests. Default: the global `fetch`. */
  readonly fetch?: Fetch;
  /** How many consecutive reconnections may fail before the chat gets the error. Default: 20, which takes about a minute. */
  readonly maxRetries?: number;
}

export type Fetch = (input: string | URL | Request, init?: RequestInit) => Promise<Response>;

const backoff: BackoffPolicy = { initialMs: 100, maxMs: 5_000 };
/** Three missed heartbeats mean that the replica's host is gone, which closes no connection. */
const silenceMs = 15_000;
/** Enough to get past a replica that is shutting down, while a user who is offline still hears of it within a second. */
const maxRequestRetries = 3;
const unavailableStatuses: readonly number[] = [502, 503, 504];

/**
 * Creates a `fetch` for the AI SDK's `DefaultChatTransport`. When the connection to a `chatHandler` breaks during an answer,
 * it continues at any replica, without repeating or erasing text.
 *
 * @throws `InvalidArgument` for an invalid option.
 * @example
 * ```ts
 * const transport = new DefaultChatTransport({ fetch: reconnectingFetch() });
 * const chat = useChat({ id, messages, resume: true, transport });
 * ```
 */
export function reconnectingFetch({
  fetch: send = (input, init) => fetch(input, init),
  maxRetries = 20,
}: ReconnectingFetchOptions = {}): Fetch & typeof fetch {
  if (!Number.isInteger(maxRetries) || maxRetries < 0)
    throw invalid("maxRetries", "must be a whole number of at least 0");
  const reconnecting: Fetch = async (input, init = {}) => {
    const resumeUrl = toResumeUrl(input, init);
    if (resumeUrl === undefined) return await send(input, init);
    const cancelled = new AbortController();
    const signal = init.signal ? AbortSignal.any([init.signal, cancelled.signal]) : cancelled.signal;
    const headers = { [reconnectHeader]: "1", ...Object.fromEntries(new Headers(init.headers)) };
    const retries = isRepeatable(init) ? Math.min(maxRetries, maxRequestRetries) : 0;
    const response = await sendWithRetries(() => send(input, { ...init, headers, signal }), retries, signal);
    if (!response.headers.get("content-type")?.startsWith("text/event-stream")) return response;
    const resume = (id: string) =>
      sendWithTimeout(send, resumeUrl, {
        ...init,
        method: "GET",
        body: null,
        headers: { ...headers, "last-event-id": id },
        signal,
      });
    const events = readAnswer(response, resume, maxRetries, signal);
    const body = new ReadableStream<Uint8Array>({
      async pull(controller) {
        const { done, value } = await events.next();
        if (done) controller.close();
        else controller.enqueue(new TextEncoder().encode(value));
      },
      cancel: () => cancelled.abort(),
    });
    return new Response(body, response);
  };
  // The AI SDK asks for `typeof fetch`, which in Bun has a `preconnect` member.
  return Object.assign(reconnecting, fetch);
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

export async function sendWithTimeout(
  send: Fetch,
  url: string,
  init: RequestInit & { signal: AbortSignal },
): Promise<Response> {
  const timedOut = new AbortController();
  const signal = AbortSignal.any([init.signal, timedOut.signal]);
  const response = await orTimeout(send(url, { ...init, signal }), systemPorts.timers, silenceMs);
  if (response) return response;
  timedOut.abort();
  throw new TypeError("The network request to the chat timed out.");
}

async function* readAnswer(
  first: Response,
  resume: (lastEventId: string) => Promise<Response>,
  maxRetries: number,
  signal: AbortSignal,
): AsyncGenerator<string, void> {
  const { timers, random } = systemPorts;
  const filter = new ReplayFilter();
  let lastEventId: string | undefined;
  for (let connect = async () => first, failures = 0; ; failures++) {
    let isPermanent = false;
    try {
      const { status, body } = await connect();
      isPermanent = status >= 300 && status < 500 && status !== 408 && status !== 429;
      if (status !== 200 || !body) {
        await body?.cancel();
        throw new Error(`Failed to resume the answer: HTTP status ${status}.`);
      }
      for await (const { data, id } of readEvents(body, silenceMs)) {
        if (data === "[DONE]") return yield doneEvent;
        const chunk = data === undefined ? undefined : (JSON.parse(data) as UIChunk);
        // A replica of an older release sends no IDs, and would replay the finished steps too.
        if (chunk?.type === "start" && lastEventId !== undefined && id === undefined) break;
        const chunks = chunk ? filter.filter(chunk) : [];
        // Every connection repeats some chunks, so only a heartbeat, new text or a new step shows that it works.
        if (!chunk || (id ?? lastEventId) !== lastEventId || chunks.some(({ type }) => type.endsWith("-delta")))
          failures = 0;
        lastEventId = id ?? lastEventId;
        if (chunks.length > 0) yield chunks.map((each) => formatChunk(each)).join("");
      }
      throw new TypeError("The network connection closed before the answer ended.");
    } catch (thrown) {
      if (signal.aborted || isPermanent || lastEventId === undefined || failures >= maxRetries) throw thrown;
    }
    if (failures > 0) await sleep(timers, backoffDelayMs(backoff, failures - 1, random), signal);
    filter.reconnected();
    connect = () => resume(lastEventId!);
  }
}

/** Parses the events that `chatHandler` writes. A heartbeat has no data. The events end after `maxSilenceMs` without any. */
export async function* readEvents(
  body: NonNullable<Response["body"]>,
  maxSilenceMs?: number,
): AsyncGenerator<{ data?: string; id?: string }, void> {
  const reader = body.getReader();
  const decoder = new TextDecoder();
  try {
    for (let rest = ""; ; ) {
      const reading = reader.read();
      const result = await (maxSilenceMs ? orTimeout(reading, systemPorts.timers, maxSilenceMs) : reading);
      if (!result || result.done) return;
      const events = (rest + decoder.decode(result.value, { stream: true })).split("\n\n");
      rest = events.pop()!;
      for (const event of events) yield Object.fromEntries(event.split("\n").map((line) => line.split(/: (.*)/s)));
    }
  } finally {
    reader.cancel().catch(() => undefined);
  }
}

/** The handler recognizes a repeated message by its ID. A repeated edit or regeneration would run the agent twice. */
function isRepeatable({ body }: RequestInit): boolean {
  if (typeof body !== "string") return true;
  const { trigger, messageId, resume } = JSON.parse(body);
  return trigger === "submit-message" && messageId === undefined && resume === undefined;
}

/** Returns undefined for a request that the transport did not make. The URL may be relative. */
function toResumeUrl(input: string | URL | Request, { method = "GET", body }: RequestInit): string | undefined {
  if (input instanceof Request) return undefined;
  if (method === "GET") return String(input);
  const id: unknown = typeof body === "string" && JSON.parse(body).id;
  return typeof id === "string"
    ? String(input).replace(/\/?(?=[?#]|$)/, `/${encodeURIComponent(id)}/stream`)
    : undefined;
}
