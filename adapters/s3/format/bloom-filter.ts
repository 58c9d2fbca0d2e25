/**
 * A Bloom filter over a page's keys, so that a checkpoint lookup can skip most pages. It combines two FNV-1a hashes as
 * described by Kirsch and Mitzenmacher (2006).
 */
import { fromBase64, toBase64 } from "../../../src/storage/checkpoint/codec/base64.ts";

const bitsPerKey = 12;
const hashes = 6;
const minBytes = 8;

export function makeBloom(keys: ReadonlySet<string>): string {
  const bits = new Uint8Array(Math.max(minBytes, Math.ceil((keys.size * bitsPerKey) / 8)));
  for (const key of keys) for (const at of positions(key, bits.length * 8)) bits[at >> 3]! |= 1 << (at & 7);
  return toBase64(bits);
}

/** Tests whether any key may be present. The false-positive rate is about 1 in 300 per key. */
export function mayContain(bloom: string, keys: readonly string[]): boolean {
  const bits = fromBase64(bloom);
  return keys.some((key) => positions(key, bits.length * 8).every((at) => (bits[at >> 3]! & (1 << (at & 7))) !== 0));
}

function positions(key: string, size: number): number[] {
  const first = fnv(key, 0x811c9dc5);
  const step = fnv(key, 0x01234567) | 1;
  return Array.from({ length: hashes }, (_, index) => (first + Math.imul(index, step)) >>> 0).map((at) => at % size);
}

function fnv(text: string, seed: number): number {
  let hash = seed;
  for (let index = 0; index < text.length; index++) {
    const unit = text.charCodeAt(index);
    hash = Math.imul(hash ^ (unit & 255), 0x01000193);
    hash = Math.imul(hash ^ (unit >> 8), 0x01000193);
  }
  return hash >>> 0;
}
