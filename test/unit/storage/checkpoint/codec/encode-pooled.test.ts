import fc from "fast-check";
import { expect, test } from "vitest";
import { encodePooled } from "../../../../../src/storage/checkpoint/codec/encode-pooled.ts";

test("texts that share a buffer keep the bytes that TextEncoder gives them", () => {
  const unit = fc.constantFrom("a", "é", "€", "😀", "\ud800");
  const text = fc.tuple(unit, fc.nat(1_100)).map(([each, count]) => each.repeat(count));
  const property = fc.property(fc.array(text, { maxLength: 30, size: "max" }), (texts) => {
    const encoded = texts.map(encodePooled);
    expect(encoded.every((bytes, index) => Buffer.from(texts[index]!).equals(bytes))).toBe(true);
  });
  fc.assert(property, { seed: 1 });
});
