import { AgentmaticError } from "../../errors.ts";

/** Ends the calls that a saver's `close()` cuts off, and all later ones. The caller may repeat them in another process. */
export function closedStoreError(store: string): AgentmaticError {
  return new AgentmaticError("Unavailable", `The ${store} saver is closed. Create a new one to reconnect.`, {
    details: { reason: "closed" },
  });
}

/** Whether repeating the call on the same saver is pointless, although its code is `Unavailable`. */
export function isClosedStoreError(thrown: unknown): boolean {
  return AgentmaticError.is(thrown, "Unavailable") && thrown.details.reason === "closed";
}
