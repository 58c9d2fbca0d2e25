import { expect, test } from "vitest";
import { decodeMemoized, memoizeDecoding } from "../../../../../src/storage/checkpoint/codec/memoized-decode.ts";
import { encodeValue } from "../../../../../src/storage/checkpoint/codec/state-codec.ts";

test.each([
  ["plain data", { tags: ["a"] }],
  ["a date", new Date(0)],
  ["a __proto__ key", JSON.parse('{"__proto__":{"a":1}}')],
])("changes to a decoded value with %s do not reach the next reader", (_name, extra) => {
  const bytes = memoizeDecoding(encodeValue([{ content: "x".repeat(2_000), extra }]));
  for (let read = 0; read < 3; read++) {
    const messages = decodeMemoized(bytes) as { extra: object }[];
    expect(encodeValue(messages)).toEqual(bytes);
    Object.assign(messages.pop()!.extra, { changed: true });
  }
});
