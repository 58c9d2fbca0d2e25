import { expect, test, vi } from "vitest";
import type { RunsApi } from "../../../../src/run/api/runs-api.ts";
import { createRunsApp } from "../../../../src/server/http/create-runs-app.ts";
import { invalidField } from "../../../support/error-matchers.ts";

const unexpected = new Error("confidential");
const runs = {
  submit: async (request: object) => ({ runId: "r", ...request }),
  get: async () => ({}),
  join: () => ({ [Symbol.asyncIterator]: () => ({ next: () => Promise.reject(unexpected) }) }),
} as unknown as RunsApi;

test("an event stream masks an unexpected error and reports it on the server", async () => {
  const onError = vi.fn();
  const text = await (await createRunsApp(runs, { onError }).request("/runs/r/events")).text();
  expect(text).toContain('"code":"Internal"');
  expect(text).not.toContain(unexpected.message);
  expect(onError).toHaveBeenCalledExactlyOnceWith(unexpected);
});

test.each([Number.NaN, "1mb"])("rejects bodyMaxBytes: %s, which would disable the limit", (bodyMaxBytes) => {
  expect(() => createRunsApp(runs, { bodyMaxBytes } as never)).toThrow(invalidField("bodyMaxBytes"));
});

const post = (input: string, headers = {}) =>
  new Request("http://localhost/runs", { method: "POST", body: JSON.stringify({ graph: "g", input }), headers });

test("limits a body that middleware has decompressed beyond its declared length", async () => {
  const response = await createRunsApp(runs, { bodyMaxBytes: 100 }).fetch(
    post("x".repeat(100), { "content-length": "30" }),
  );
  expect(response.status).toBe(413);
});

test("reads a body of unknown length from a framework's imitation of Request", async () => {
  const request = post("hello");
  const { method, url, headers, body, signal } = request;
  const imitation = { method, url, headers, body, signal, arrayBuffer: () => request.arrayBuffer() } as Request;
  expect(await (await createRunsApp(runs).fetch(imitation)).json()).toMatchObject({ input: "hello" });
});
