import { expect, it } from "vitest";
import { keepAliveEmptyResponse } from "../../../../src/server/http/keep-alive-json-response.ts";
import { virtualPorts } from "../../../../src/testing/mod.ts";

async function waitFor(durationMs: number, heartbeats: string) {
  const { clock, timers } = virtualPorts();
  const work = Promise.withResolvers<void>();
  const request = new Request("http://localhost/stop", { headers: { "agentmatic-heartbeats": heartbeats } });
  const response = keepAliveEmptyResponse(work.promise, request, timers);
  await clock.advance(durationMs);
  return { work, response };
}

it.each([
  [20_000, "true"],
  [90_000, "false"],
])("keeps the status 204 after %i ms (heartbeats: %s)", async (durationMs, heartbeats) => {
  const { work, response } = await waitFor(durationMs, heartbeats);
  work.resolve();
  expect((await response).status).toBe(204);
});

it("responds before slow work is done, and ends with JSON", async () => {
  const { work, response } = await waitFor(40_000, "true");
  const text = (await response).text();
  work.resolve();
  expect(await text).toBe("\n{}");
});

it("breaks the body if the work fails after the status was sent", async () => {
  const { work, response } = await waitFor(40_000, "true");
  const text = (await response).text();
  work.reject(new Error("lost"));
  await expect(text).rejects.toThrow("lost");
});
