/** Closes HTTP/2 connections without breaking calls, on shutdown or when a connection has leaked too much memory. */
import { constants, type Http2Session, type Http2Stream } from "node:http2";

/** The `maxSessionMemory` setting, large enough for several maximum-size messages in each direction. */
export const maxSessionMegabytes = 256;
const maxAbandonedBytes = (maxSessionMegabytes / 2) * 1_000_000;
/** The highest stream id: the streams that a client opens until it has read the GOAWAY are still served. */
const lastStreamId = 2 ** 31 - 1;
/** Time for streams that the client opened before it saw the GOAWAY to arrive. */
const noticeMs = 100;

/** Sends GOAWAY, which asks the client to open no more streams. Streams that are already on their way are served. */
export function sendGoAway(session: Http2Session): void {
  session.goaway(constants.NGHTTP2_NO_ERROR, lastStreamId);
}

/**
 * Shuts a connection down in two steps (RFC 9113, section 6.8): first GOAWAY asks the client to open no more streams,
 * and only then are further ones rejected. The connection ends with its last stream.
 */
export function closeGracefully(session: Http2Session): void {
  if (session.closed || session.destroyed) return;
  sendGoAway(session);
  const timer = setTimeout(() => {
    if (!session.destroyed) session.close();
  }, noticeMs);
  session.once("close", () => clearTimeout(timer));
}

const abandoned = new WeakMap<Http2Session, number>();

/**
 * Calls `onExhausted` once when a connection should be replaced. Node permanently counts a cancelled stream's unsent
 * bytes against the session's memory. On 24.21, ten streams cancelled with 1 MiB unsent made every later one fail with
 * ENHANCE_YOUR_CALM.
 */
export function trackAbandonedBytes(session: Http2Session, stream: Http2Stream, onExhausted: () => void): void {
  stream.once("close", () => {
    if (stream.writableLength === 0) return;
    const before = abandoned.get(session) ?? 0;
    const after = before + stream.writableLength;
    abandoned.set(session, after);
    if (before <= maxAbandonedBytes && after > maxAbandonedBytes) onExhausted();
  });
}
