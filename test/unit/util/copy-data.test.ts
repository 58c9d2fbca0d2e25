import { expect, test } from "vitest";
import { copyData } from "../../../src/util/copy-data.ts";

test.each<[string, object]>([
  ["an object", { a: { b: [1] } }],
  ["an object without a prototype", Object.assign(Object.create(null), { a: 1 })],
  ["an object with the key __proto__", JSON.parse('{"__proto__":{"a":1}}')],
  ["a frozen object with changeable content", Object.freeze({ list: [1] })],
  ["an array with named members", Object.assign([1], { count: 1 })],
  ["a map", new Map([["a", [1]]])],
  ["a set", new Set([1])],
  ["a date", new Date(5)],
  ["a URL", new URL("https://example.com/")],
  ["bytes", Uint8Array.of(1)],
  ["a buffer", Buffer.from("a")],
])("copies %s", (_name, value) => {
  expect(copyData(value)).not.toBe(value);
  expect(copyData(value)).toStrictEqual(value);
});

test.each<[string, object]>([
  ["an instance", new AbortController()],
  ["an array's subclass", new (class extends Array {})()],
  ["an object with a method", { sent: [], send() {} }],
  ["an object with a getter", Object.defineProperty({}, "key", { enumerable: true, get: () => expect.fail() })],
  ["an object with a hidden property", Object.defineProperty({}, "key", { value: 1 })],
  ["a lazy client", new Proxy({}, {})],
  ["a frozen constant", Object.freeze({ modes: Object.freeze(["a"]) })],
])("passes through %s", (_name, client) => {
  expect(copyData({ client }).client === client).toBe(true);
});

test("keeps cycles, and accepts any depth", () => {
  const ring: { next?: object } = {};
  ring.next = ring;
  const copy = copyData(ring);
  expect([copy === ring, copy.next === copy]).toEqual([false, true]);
  let list = {};
  for (let count = 0; count < 100_000; count++) list = { list };
  expect(copyData(list) === list).toBe(false);
});
