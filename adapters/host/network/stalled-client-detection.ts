/** Detects clients that have stopped reading. */
import type { Writable } from "node:stream";

interface TimeoutStream extends Writable {
  setTimeout(ms: number): unknown;
}

/**
 * Calls `end` if pending data goes unread for two consecutive periods of `stalledMs`. A single timeout could be caused
 * by this process's own blocked event loop. Streams with no pending data are unaffected.
 */
export function watchForStall(stream: TimeoutStream, stalledMs: number, end: () => void): void {
  let lastTimeoutMs = Number.NEGATIVE_INFINITY;
  stream.setTimeout(stalledMs);
  stream.on("timeout", () => {
    if (stream.writableLength === 0) return;
    const nowMs = performance.now();
    if (nowMs - lastTimeoutMs < 2 * stalledMs) {
      end();
      return;
    }
    lastTimeoutMs = nowMs;
    stream.setTimeout(stalledMs);
  });
}
