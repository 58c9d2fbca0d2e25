/**
 * Determines from a connection's first bytes which child process it wants. A coordinator names the process in a custom
 * HTTP/2 setting, which other servers ignore (RFC 9113, section 6.5.2).
 */

/** The setting's ID. Its value is one-based because Node does not send 0. Single-process workers ignore it. */
const processSetting = 0xa6e7;

/** Returns the HTTP/2 `customSettings` that select a child process. */
export function processSettings(index: number): Record<number, number> {
  return { [processSetting]: index + 1 };
}

export type Route =
  | { readonly to: "any" }
  | { readonly to: "process"; readonly index: number }
  /** A subscription to a worker's liveness thread. */
  | { readonly to: "pulse"; readonly workerId: string };

const preface = new TextEncoder().encode("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
const livenessGreeting = new TextEncoder().encode("pulse ");
const headerBytes = 9;
const settingsType = 4;
const settingBytes = 6;
/** No valid SETTINGS frame or worker ID is longer than this. */
const maxBytes = 1_024;
const any: Route = { to: "any" };

/** Returns the requested route, or undefined if more bytes are needed. */
export function detectTargetProcess(first: Uint8Array): Route | undefined {
  if (matchesPrefix(first, livenessGreeting)) {
    const end = first.indexOf(10);
    if (end < 0) return first.length > maxBytes ? any : undefined;
    return { to: "pulse", workerId: new TextDecoder().decode(first.subarray(livenessGreeting.length, end)).trim() };
  }
  if (!matchesPrefix(first, preface)) return any;
  const frame = first.subarray(preface.length);
  if (frame.length < headerBytes) return undefined;
  const length = (frame[0]! << 16) | (frame[1]! << 8) | frame[2]!;
  if (frame[3] !== settingsType || length > maxBytes) return any;
  if (frame.length < headerBytes + length) return undefined;
  const settings = new DataView(frame.buffer, frame.byteOffset + headerBytes, length);
  for (let offset = 0; offset + settingBytes <= length; offset += settingBytes) {
    if (settings.getUint16(offset) === processSetting)
      return { to: "process", index: settings.getUint32(offset + 2) - 1 };
  }
  return any;
}

/** Also returns true if `bytes` is shorter than the prefix but matches so far. */
function matchesPrefix(bytes: Uint8Array, text: Uint8Array): boolean {
  return text.subarray(0, bytes.length).every((byte, index) => byte === bytes[index]);
}
