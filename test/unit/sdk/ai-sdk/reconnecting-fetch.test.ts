// @isolate Its fake timers would also drive the polling that other files have left behind.
import { expect, it, onTestFinished, vi } from "vitest";
import { reconnectingFetch } from "../../../../src/sdk/ai-sdk/client/mod.ts";
import { doneEvent, formatChunk } from "../../../../src/sdk/ai-sdk/ui-stream/ui-stream-protocol.ts";

const start = formatChunk({ type: "start" }, "0");
const progress = formatChunk({ type: "data-progress", data: 1, transient: true });
const stream = (text: string) => new Response(text, { headers: { "content-type": "text/event-stream" } });

function request(responses: (Response | Promise<Response>)[], maxRetries = 2, fields: object = {}) {
  const fetch = vi.fn(async (_url: unknown, init?: RequestInit) => {
    // A real request listens too. A combined signal that has no listener can forget a source that has been garbage collected.
    init?.signal?.addEventListener("abort", () => undefined);
    return responses.shift() ?? stream(start);
  });
  const init = { method: "POST", body: JSON.stringify({ id: "c:1", ...fields }), headers: { authorization: "key" } };
  return {
    fetch,
    text: reconnectingFetch({ fetch, maxRetries })("/api/chat?v=1", init).then((response) => response.text()),
  };
}

it("resumes with the request's headers, past a failing proxy, and does not repeat data parts", async () => {
  const { fetch, text } = request([
    stream(start + progress),
    new Response(null, { status: 502 }),
    stream(start + progress + progress + doneEvent),
  ]);
  expect((await text).split(progress)).toHaveLength(3);
  expect(fetch.mock.lastCall).toMatchObject([
    "/api/chat/c%3A1/stream?v=1",
    { method: "GET", headers: { authorization: "key", "last-event-id": "0" } },
  ]);
});

it.each([
  [{ trigger: "submit-message" }, 2],
  [{ trigger: "submit-message", messageId: "edited" }, 1],
  [{ trigger: "regenerate-message" }, 1],
])("sends %o to a failing proxy %i times", async (fields, requests) => {
  const { fetch, text } = request([new Response(null, { status: 502 }), stream(start + doneEvent)], 2, fields);
  await text;
  expect(fetch).toHaveBeenCalledTimes(requests);
});

it("abandons a resume request that gets no response", async () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const { fetch, text } = request([stream(start), new Promise(() => undefined), stream(start + doneEvent)]);
  await vi.advanceTimersByTimeAsync(20_000);
  expect(await text).toContain(doneEvent);
  expect(fetch.mock.calls[1]![1]!.signal!.aborted).toBe(true);
});

it.each([
  ["connections make no progress", () => [], 3],
  ["access is denied", () => [stream(start), new Response(null, { status: 403 })], 2],
  ["the server sends no event IDs", () => [stream(formatChunk({ type: "start" }))], 1],
])("gives up if %s", async (_, responses, requests) => {
  const { fetch, text } = request(responses());
  await expect(text).rejects.toThrow();
  expect(fetch).toHaveBeenCalledTimes(requests);
});
