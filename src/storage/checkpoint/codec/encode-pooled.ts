/** Encodes short texts into a shared buffer, as Node's `Buffer.from` does. An `ArrayBuffer` of its own costs more than the encoding. */

/** The size of a shared buffer, and so the most memory that one retained value can keep alive. */
const poolBytes = 8 * 1024;
const maxPooledLength = 1_024;
/** UTF-8 needs at most this many bytes for a UTF-16 code unit. */
const maxBytesPerUnit = 3;

const encoder = new TextEncoder();
let free = new Uint8Array(0);

/** Like `TextEncoder.encode`, but the result may be a view of a larger buffer. */
export function encodePooled(text: string): Uint8Array {
  if (text.length > maxPooledLength) return encoder.encode(text);
  if (free.length < maxBytesPerUnit * text.length) free = new Uint8Array(poolBytes);
  const { written } = encoder.encodeInto(text, free);
  const bytes = free.subarray(0, written);
  free = free.subarray(written);
  return bytes;
}
