/** Portable base64 conversion. `Uint8Array.prototype.toBase64` is missing in Node 22 and 24. */

/** A multiple of three, so that encoded chunks concatenate without padding, and below every engine's argument limit. */
const chunkBytes = 0x6000;

export function toBase64(bytes: Uint8Array): string {
  let text = "";
  for (let at = 0; at < bytes.length; at += chunkBytes) {
    text += btoa(String.fromCharCode.apply(null, bytes.subarray(at, at + chunkBytes) as unknown as number[]));
  }
  return text;
}

/** Throws if the text is not valid base64. */
export function fromBase64(text: string): Uint8Array {
  const binary = atob(text);
  const bytes = new Uint8Array(binary.length);
  for (let at = 0; at < bytes.length; at++) bytes[at] = binary.charCodeAt(at);
  return bytes;
}
