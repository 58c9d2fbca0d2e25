/** Distinguishes a client disconnect from a server shutdown. Both abort a call's signal. */
import { AgentmaticError } from "../../errors.ts";

/** Returns true if the server ended the call, in which case the client may reconnect to another one. */
export function isServerShutdown(signal: AbortSignal | undefined): boolean {
  return AgentmaticError.is(signal?.reason, "Unavailable");
}

/** The promise resolves when the client disconnects, and rejects with `Unavailable` on server shutdown. */
export function watchDisconnect(signal: AbortSignal | undefined): {
  readonly promise: Promise<void>;
  readonly cancel: () => void;
} {
  const { promise, resolve, reject } = Promise.withResolvers<void>();
  const onAbort = () => (isServerShutdown(signal) ? reject(signal?.reason) : resolve());
  signal?.addEventListener("abort", onAbort, { once: true });
  if (signal?.aborted) onAbort();
  return { promise, cancel: () => signal?.removeEventListener("abort", onAbort) };
}
