/** Ends long-lived calls whose credentials are revoked, expire or lose a permission. */
import { AgentmaticError } from "../../errors.ts";
import type { Timers } from "../../ports.ts";

/** Checks a call's credentials again, and rejects if they no longer allow it. */
export type Reauthorize = () => Promise<void>;

export interface RevocationWatch {
  /**
   * Aborts with `Unavailable`, like a server shutdown. Clients then reconnect with their current token, so routine
   * expiry neither fails them nor triggers `onDisconnect: "cancel"`; a revoked client is rejected on reconnecting.
   */
  readonly signal: AbortSignal;
  stop(): void;
}

export const reauthorizeIntervalMs = 2_000;
/** Open calls survive an identity provider's outage for this many checks, about a minute. */
export const maxFailedChecks = 30;

/** Marks an `Unavailable` that is no outage: the secret has been replaced, and the client must sign again. */
export const wrongSignatureReason = "wrong-signature";

/** Calls `reauthorize` periodically until it rejects or the watch is stopped. */
export function watchRevocation(reauthorize: Reauthorize, timers: Timers): RevocationWatch {
  const revoked = new AbortController();
  let failedChecks = 0;
  let stopped = false;
  let cancel = timers.after(reauthorizeIntervalMs, check);

  async function check(): Promise<void> {
    try {
      await reauthorize();
      failedChecks = 0;
    } catch (cause) {
      const isOutage =
        AgentmaticError.is(cause, "Unavailable", "DeadlineExceeded", "ResourceExhausted") &&
        cause.details.reason !== wrongSignatureReason;
      if (!stopped && (!isOutage || ++failedChecks >= maxFailedChecks)) {
        const message = "The credentials of this call are no longer valid. Reconnect with a current token.";
        revoked.abort(new AgentmaticError("Unavailable", message, { cause, details: { reason: "credentials" } }));
        return;
      }
    }
    if (!stopped) cancel = timers.after(reauthorizeIntervalMs, check);
  }

  return {
    signal: revoked.signal,
    stop() {
      stopped = true;
      cancel();
    },
  };
}

/** Recognizes the error with which `watchRevocation` ends a call, on either side of the wire. */
export function isRevocation(thrown: unknown): boolean {
  return AgentmaticError.is(thrown, "Unavailable") && thrown.details.reason === "credentials";
}
