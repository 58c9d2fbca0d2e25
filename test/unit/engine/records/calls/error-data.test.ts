import { readFileSync } from "node:fs";
import { APICallError } from "ai";
import { expect, test } from "vitest";
import { z } from "zod";
import { decodeFailure } from "../../../../../src/engine/records/calls/failure-tracker.ts";
import { isPartialError, replaceByStoredForm } from "../../../../../src/engine/records/calls/stored-error.ts";
import { restoreError } from "../../../../../src/run/errors/copy/restore-error.ts";
import { storeError } from "../../../../../src/run/errors/copy/store-error.ts";
import { decodeValue, encodeJson, encodeValue } from "../../../../../src/storage/checkpoint/codec/state-codec.ts";

const secret = "madeUpCredential";
const errorWithFields = (fields: object) => Object.assign(new Error("no"), fields);
const replay = (error: Error) => restoreError(decodeValue(encodeValue(storeError(error))) as never);

test("keeps plain data, dates and the errors inside them", () => {
  const fields = {
    meta: { target: ["email"], at: new Date(5), amount: 7n, next: null },
    data: { request: { id: 1 }, options: ["a"] },
    failures: { name: errorWithFields({ kind: "required" }) },
  };
  const error = replay(errorWithFields(fields));
  expect({ ...error }).toEqual(fields);
  expect(isPartialError(error)).toBe(false);
});

test.each<[string, object]>([
  ["a field", { apiKey: secret }],
  ["nested data", { data: { items: [{ client_secret: secret }] } }],
  ["a request", { request: { body: secret }, requestBodyValues: { prompt: secret }, options: { key: secret } }],
  ["a request with another name", { context: { sent: { url: "/", headers: {}, data: secret } } }],
  ["a command", { command: { name: "auth", args: [secret] }, spawnargs: ["--password", secret] }],
  ["a statement", { sql: `INSERT '${secret}'`, parent: errorWithFields({ sql: `INSERT '${secret}'` }) }],
  ["a private member", { _state: { key: secret } }],
  ["headers", { headers: { "x-goog-key": secret, "Set-Cookie": [secret], Authorization: [secret] } }],
  ["the Headers of fetch", { headers: new Headers({ cookie: secret, "x-auth": secret }) }],
  ["a URL", { url: `https://ann:${secret}@example.test/?a=1&key=${secret}`, link: new URL(`x://y?sig=${secret}`) }],
  [
    "an instance",
    {
      owner: new (class Client {
        key = secret;
      })(),
    },
  ],
  ["an inner error", { original: errorWithFields({ config: { data: secret } }) }],
  ["a cause", { cause: { auth: { user: secret }, password: secret } }],
  ["a quotation", { status: 401, detail: { text: `Unknown: ${secret}1` } }],
])("stores no credential in %s", (_, fields) => {
  expect(JSON.stringify(storeError(errorWithFields(fields)))).not.toContain(secret);
});

test("keeps the codes of a failed login", () => {
  const fields = { status: 401, code: "AUTH001", data: { errorCode: "AUTH002" } };
  expect({ ...replay(errorWithFields(fields)) }).toEqual(fields);
});

test("empties a member that is too large or cannot be read, and keeps the others", () => {
  const { proxy, revoke } = Proxy.revocable({}, {});
  revoke();
  const error = replay(errorWithFields({ rows: Array(70_000).fill(1), proxy, data: { id: 1 } }));
  expect({ ...error }).toEqual({ rows: [], proxy: {}, data: { id: 1 } });
  expect(isPartialError(error)).toBe(true);
});

test("bounds the whole error", () => {
  const large = () => errorWithFields({ stdout: "a".repeat(70_000), code: "EPIPE" });
  const stored = storeError(new AggregateError(Array.from({ length: 200 }, large)));
  expect(encodeValue(stored).length).toBeLessThan(1_200_000);
  expect((restoreError(stored) as AggregateError).errors.at(-1).code).toBe("EPIPE");
});

test("ends at a cycle of errors", () => {
  const error = errorWithFields({ code: 1 });
  Object.assign(error, { cause: error, original: error, data: { error } });
  expect({ ...replay(error) }).toEqual({ code: 1, data: { error: {} } });
});

test("an answer cannot pose as a stored error", () => {
  expect({ ...replay(errorWithFields({ data: { "agentmatic.error": 1, id: 1 } })) }).toEqual({ data: { id: 1 } });
});

const fixture = JSON.parse(readFileSync(new URL("../../../../fixtures/stored-errors.json", import.meta.url), "utf8"));
const readFixture = (name: string) => restoreError(decodeValue(encodeJson(fixture[name], "")) as never);

test("reads an error of release 0.6", () => {
  const error = readFixture("0.6") as Error & { response: { data: unknown; headers: Headers } };
  expect([error.name, error.response.data, error.response.headers.get("ETag")]).toEqual(["Declined", { id: 1 }, "e1"]);
  expect(isPartialError(error)).toBe(true);
});

test("a replay gets a stored field although this release would not store it", () => {
  const error = { class: "Error", name: "Error", message: "no", fields: { token: "}" } };
  const { thrown } = decodeFailure(encodeValue({ name: "parse", error }))!;
  expect(replaceByStoredForm(thrown)).toHaveProperty("token", "}");
});

test("reads the classes and data of an error of release 0.7", () => {
  class PaymentError extends Error {}
  class Declined extends PaymentError {}
  const error = readFixture("0.7") as Error & { data: { at: Date; attempts: unknown[] } };
  expect([error instanceof Declined, error.cause instanceof z.ZodError]).toEqual([true, true]);
  expect([error.data.at, APICallError.isInstance(error.data.attempts[0])]).toEqual([new Date(5), true]);
});
