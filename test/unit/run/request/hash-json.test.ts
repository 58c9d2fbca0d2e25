import { sha256 } from "@noble/hashes/sha2.js";
import { bytesToHex, utf8ToBytes } from "@noble/hashes/utils.js";
import { expect, it } from "vitest";
import type { Json } from "../../../../src/run/request/json-types.ts";
import { hashJson } from "../../../../src/run/request/metadata.ts";

// The hashes are stored, and runtimes without Node's hash share the store.
it.each<[Json | undefined, string]>([
  [["task", "charge"], '["task","charge"]'],
  [{ b: 1, a: null }, '{"a":null,"b":1}'],
  ["é😀\0", '"é😀\\u0000"'],
  ["\ud800", '"\\ud800"'],
  [undefined, ""],
])("hashes %j like the portable SHA-256", (value, text) => {
  expect(hashJson(value as Json, 24)).toBe(bytesToHex(sha256(utf8ToBytes(text))).slice(0, 24));
});
