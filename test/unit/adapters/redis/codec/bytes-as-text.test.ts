import fc from "fast-check";
import { expect, test } from "vitest";
import { decodeBytes, encodeBytes, packText, unpackText } from "../../../../../adapters/redis/codec/bytes-as-text.ts";
import { AgentmaticError } from "../../../../../src/errors.ts";
import { invalidField } from "../../../../support/error-matchers.ts";
import { givenSeed } from "../../../../support/seed.ts";

const anyBytes = fc.oneof(
  fc.uint8Array({ maxLength: 64 }),
  fc.string({ unit: "binary", maxLength: 32 }).map((text) => new TextEncoder().encode(text)),
);
const name = fc.oneof(fc.string({ unit: "grapheme" }), fc.constantFrom("__proto__", "", "\0", "a\nb"));
const seed = givenSeed();
const settings = seed === undefined ? {} : { seed };
const values = fc.dictionary(name, anyBytes, { noNullPrototype: true });

test("round-trips bytes through well-formed text", () => {
  const samples = ["", "plain", "\ufeffmark first", "a\0b", "\ud83d\ude00 é", "\ufffd"].map((text) =>
    new TextEncoder().encode(text),
  );
  for (const sample of [
    ...samples,
    new Uint8Array([0xff]),
    new Uint8Array([0xc3, 0x28]),
    new Uint8Array([0xed, 0xa0, 0x80]),
  ]) {
    const stored = encodeBytes(sample);
    expect(stored.isWellFormed()).toBe(true);
    expect(decodeBytes(stored)).toEqual(sample);
  }
  expect(encodeBytes(new TextEncoder().encode("as it is"))).toBe("tas it is");
});

test("round-trips values and deltas with any name and content", () => {
  fc.assert(
    fc.property(values, values, (full, deltas) => {
      const stored = packText(full, deltas);
      const again = new TextDecoder().decode(new TextEncoder().encode(stored));
      const read = unpackText(again);
      expect(Object.entries(read.values)).toEqual(Object.entries(full));
      expect(Object.entries(read.changes)).toEqual(Object.entries(deltas));
    }),
    settings,
  );
});

test("reports malformed text as DataLoss and a newer format as FailedPrecondition", () => {
  const codeOf = (stored: string) => {
    try {
      unpackText(stored);
    } catch (thrown) {
      return AgentmaticError.from(thrown).code;
    }
    return undefined;
  };
  for (const stored of ["", "\n", "{}\n", '[1,[["a","t",5]],[]]\nabc', '[1,[["a","x",1]],[]]\nabc']) {
    expect(codeOf(stored), stored).toBe("DataLoss");
  }
  expect(codeOf("[2,[],[]]\n")).toBe("FailedPrecondition");
  expect(() => packText({ "\ud800": new Uint8Array(0) })).toThrow(invalidField("values"));
});
