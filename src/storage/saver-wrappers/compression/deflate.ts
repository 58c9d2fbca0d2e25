/** Deflate (RFC 1951) using the runtime's compression streams, with a limit on the decompressed size. */
import { concatBytes, toUnsharedBytes } from "../transform/byte-utils.ts";

export function deflate(bytes: Uint8Array): Promise<Uint8Array> {
  return pipeBytes(bytes, new CompressionStream("deflate-raw"), Number.POSITIVE_INFINITY);
}

/** Throws unless the input is one complete stream, without trailing data, that inflates to exactly `length` bytes. */
export async function inflate(bytes: Uint8Array, length: number): Promise<Uint8Array> {
  const inflated = await pipeBytes(bytes, new DecompressionStream("deflate-raw"), length);
  if (inflated.length !== length)
    throw new RangeError(`Expected ${length} decompressed bytes, got ${inflated.length}.`);
  return inflated;
}

/** Cancels the stream as soon as its output exceeds `max` bytes, which bounds memory use. */
async function pipeBytes(bytes: Uint8Array, stream: GenericTransformStream, max: number): Promise<Uint8Array> {
  const writer = (stream.writable as WritableStream<Uint8Array<ArrayBuffer>>).getWriter();
  const written = writer.write(toUnsharedBytes(bytes)).then(() => writer.close());
  // A write error also fails the reader, which reports it.
  written.catch(() => {});
  const reader = (stream.readable as ReadableStream<Uint8Array<ArrayBuffer>>).getReader();
  const chunks: Uint8Array[] = [];
  let size = 0;
  for (;;) {
    const { done, value } = await reader.read();
    if (done) break;
    size += value.length;
    if (size > max) {
      await reader.cancel().catch(() => {});
      throw new RangeError(`The decompressed data exceeds the expected ${max} bytes.`);
    }
    chunks.push(value);
  }
  await written;
  return chunks.length === 1 ? chunks[0]! : concatBytes(...chunks);
}
