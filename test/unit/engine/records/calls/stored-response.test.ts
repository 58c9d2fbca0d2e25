import { Readable } from "node:stream";
import { expect, test } from "vitest";
import { restoreError } from "../../../../../src/run/errors/copy/restore-error.ts";
import { storeError } from "../../../../../src/run/errors/copy/store-error.ts";

const fieldsWith = (response: object) => storeError(Object.assign(new Error("no"), { response })).fields;

test("an error with a fetch Response keeps only its status, so that `response?.json()` does not throw", () => {
  expect(fieldsWith(new Response("{}", { status: 404 }))).toEqual({ status: 404 });
});

const cycle: Record<string, unknown> = {};
cycle.self = cycle;

test.each<[string, unknown, unknown]>([
  ["JSON", { errors: [{ code: 1 }], next: null }, { errors: [{ code: 1 }], next: null }],
  ["long text", "a".repeat(70_000), "a".repeat(65_536)],
  ["a large object", { text: "a".repeat(70_000) }, {}],
  ["bytes", Buffer.from("no"), {}],
  ["a stream", Readable.from([]), {}],
  ["a cycle", cycle, { self: {} }],
])("a response with %s as its body keeps its status, also when it is stored again", (_, body, kept) => {
  const fields = fieldsWith({ statusCode: 502, body, url: "/?key=k", request: { key: "k" } });
  expect(fields).toEqual({ status: 502, response: { statusCode: 502, body: kept, request: {} } });
  expect(storeError(restoreError({ class: "Error", name: "Error", message: "no", fields })).fields).toEqual(fields);
});
