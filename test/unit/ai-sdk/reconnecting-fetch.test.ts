import { expect, it, vi } from "vitest";
import { reconnectingFetch } from "../../../src/ai-sdk/client/mod.ts";
import { doneEvent, formatChunk } from "../../../src/ai-sdk/ui-stream/ui-stream-protocol.ts";

const start = formatChunk({ type: "start" }, "0");
const progress = formatChunk({ type: "data-progress", data: 1, transient: true });
const stream = (text: string) => new Response(text, { headers: { "content-type": "text/event-stream" } });

function request(responses: Response[], maxRetries = 2) {
  const fetch = vi.fn(async (_url: unknown, _init?: RequestInit) => responses.shift() ?? stream(start));
  const init = { method: "POST", body: '{"id":"c:1"}', headers: { authorization: "key" } };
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
  ["connections make no progress", () => [], 3],
  ["access is denied", () => [stream(start), new Response(null, { status: 403 })], 2],
  ["the server sends no event IDs", () => [stream(formatChunk({ type: "start" }))], 1],
])("gives up if %s", async (_, responses, requests) => {
  const { fetch, text } = request(responses());
  await expect(text).rejects.toThrow();
  expect(fetch).toHaveBeenCalledTimes(requests);
});
