/** Detects HTTP/2 connections that died silently, for example after a power loss or an expired NAT entry. */
import type { ServerHttp2Session } from "node:http2";

/**
 * Sends a PING after `idleMs` without traffic. If no reply arrives within another `idleMs`, destroys the
 * connection, which aborts its streams.
 */
export function keepalive(session: ServerHttp2Session, idleMs: number): void {
  session.setTimeout(idleMs, () => {
    if (session.destroyed) return;
    const timer = setTimeout(() => session.destroy(), idleMs);
    const alive = () => clearTimeout(timer);
    session.once("close", alive);
    session.ping((error) => {
      session.off("close", alive);
      alive();
      if (error && !session.destroyed) session.destroy();
    });
  });
}
