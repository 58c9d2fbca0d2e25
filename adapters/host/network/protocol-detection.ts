/** Detects the protocol of a new connection from its first bytes. */

import { Buffer } from "node:buffer";
import type { Socket } from "node:net";

const preface = new TextEncoder().encode("PRI");

/** Checks for the HTTP/2 preface (RFC 9113, section 3.4). Returns undefined if more bytes are needed. */
export function isHttp2(first: Uint8Array): boolean | undefined {
  const seen = Math.min(first.length, preface.length);
  const matches = preface.subarray(0, seen).every((byte, index) => byte === first[index]);
  return matches && seen < preface.length ? undefined : matches;
}

/**
 * Reads until `classify` returns a result, then pauses the socket and calls `onKnown` with the bytes read. A connection
 * that is still unclassified after `timeoutMs` is closed, so that silent clients cannot exhaust the port.
 */
export function peek<T>(
  socket: Socket,
  timeoutMs: number,
  classify: (first: Uint8Array) => T | undefined,
  onKnown: (first: Uint8Array, kind: T) => void,
): void {
  let first: Uint8Array = new Uint8Array();
  let known = false;
  const timer = setTimeout(() => {
    // If the event loop was blocked, pending input must be read before the timeout applies.
    setImmediate(() => {
      if (!known) socket.destroy();
    });
  }, timeoutMs);
  const onClose = () => clearTimeout(timer);
  const onData = (chunk: Uint8Array) => {
    first = first.length === 0 ? chunk : Buffer.concat([first, chunk]);
    const kind = classify(first);
    if (kind === undefined) return;
    known = true;
    clearTimeout(timer);
    socket.off("data", onData);
    socket.off("close", onClose);
    socket.pause();
    onKnown(first, kind);
  };
  socket.on("data", onData);
  socket.on("close", onClose);
}
