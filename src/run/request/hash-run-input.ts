/** Computes `RunSpec.inputHash`, which tells a repeated submission from another run with the same ID. */
import { sha256 } from "@noble/hashes/sha2.js";

const encoder = new TextEncoder();
// Creating a hasher costs more than hashing a short input, so one instance is reset from a pristine copy.
const pristineHasher = sha256.create();
const hasher = sha256.create();
const digest = new Uint8Array(sha256.outputLen);

// WebCrypto is avoided because its thread-pool round trip takes longer than several supersteps.
export function hashRunInput(input: Uint8Array, ...names: readonly string[]): string {
  pristineHasher._cloneInto(hasher);
  let end = 0;
  for (const name of names) end = appendText(name, appendText(":", appendText(`${utf8Length(name)}`, end)));
  end = appendText(":", appendText(`${input.length}`, end));
  // Short input is hashed in a single update, because the call overhead dominates.
  if (end + input.length <= hashBuffer.length) {
    hashBuffer.set(input, end);
    hasher.update(hashBuffer.subarray(0, end + input.length));
  } else hasher.update(hashBuffer.subarray(0, end)).update(input);
  hasher.digestInto(digest);
  return toHex(digest);
}

/** Buffers bytes for the hasher. */
const hashBuffer = new Uint8Array(512);

/**
 * Appends text to the buffer at offset `at` and returns the new offset. Short ASCII text skips the slower
 * `TextEncoder`.
 */
function appendText(text: string, at: number): number {
  for (let index = 0; index < text.length; index++) {
    const code = text.charCodeAt(index);
    if (code > 127 || at + index === hashBuffer.length) {
      hasher.update(hashBuffer.subarray(0, at)).update(encoder.encode(text));
      return 0;
    }
    hashBuffer[at + index] = code;
  }
  return at + text.length;
}

const digits = "0123456789abcdef";
const codes = new Array<number>(digest.length * 2).fill(0);

/** Builds a flat string. Concatenation would leave a rope of dozens of pieces in every record. */
function toHex(bytes: Uint8Array): string {
  for (let index = 0; index < bytes.length; index++) {
    codes[index * 2] = digits.charCodeAt(bytes[index]! >> 4);
    codes[index * 2 + 1] = digits.charCodeAt(bytes[index]! & 15);
  }
  return String.fromCharCode(...codes);
}

function utf8Length(name: string): number {
  for (let index = 0; index < name.length; index++) {
    if (name.charCodeAt(index) > 127) return encoder.encode(name).length;
  }
  return name.length;
}
