/**
 * Builds raw HTTP/2 frames (RFC 9113, section 4.1) and headers (RFC 7541), including ones that no library would send.
 */

export const preface: Buffer = Buffer.from("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
export const types = { data: 0, headers: 1, reset: 3, settings: 4, ping: 6, window: 8, continuation: 9 } as const;
export const flags = { none: 0, ack: 1, endStream: 1, endHeaders: 4 } as const;

export function frame(type: number, flag: number, stream: number, payload: Uint8Array = new Uint8Array()): Buffer {
  const bytes = Buffer.alloc(9 + payload.length);
  bytes.writeUIntBE(payload.length, 0, 3);
  bytes.writeUInt8(type, 3);
  bytes.writeUInt8(flag, 4);
  bytes.writeUInt32BE(stream, 5);
  bytes.set(payload, 9);
  return bytes;
}

/** One entry of a SETTINGS frame. */
export function setting(id: number, value: number): Buffer {
  const bytes = Buffer.alloc(6);
  bytes.writeUInt16BE(id, 0);
  bytes.writeUInt32BE(value, 2);
  return bytes;
}

export function uint32(value: number): Buffer {
  const bytes = Buffer.alloc(4);
  bytes.writeUInt32BE(value);
  return bytes;
}

/** Encodes a literal header. If `indexed`, it enters the dynamic table and can be referenced by one byte. */
export function header(name: string, value: string, indexed = false): Buffer {
  return Buffer.concat([Buffer.from([indexed ? 0x40 : 0]), encodeString(name), encodeString(value)]);
}

/** Encodes a POST request's pseudo-headers, followed by `more`. */
export function postHeaders(path: string, ...more: readonly Buffer[]): Buffer {
  const method = Buffer.from([0x83, 0x86]); // POST, http
  return Buffer.concat([method, header(":path", path), header(":authority", "worker"), ...more]);
}

function encodeString(value: string): Buffer {
  return Buffer.concat([encodeLength(value.length), Buffer.from(value, "latin1")]);
}

/** Encodes an integer with a 7-bit prefix (RFC 7541, section 5.1). */
function encodeLength(value: number): Buffer {
  if (value < 127) return Buffer.from([value]);
  const bytes = [127];
  let rest = value - 127;
  for (; rest >= 128; rest = Math.floor(rest / 128)) bytes.push((rest % 128) + 128);
  return Buffer.from([...bytes, rest]);
}
