import { AgentmaticError } from "../../errors.ts";
import type { Logger, Ports } from "../../ports.ts";
import { infrastructureCodes } from "../errors/transient-store-errors.ts";

export const cancelRetryMs = 1_000;

/** Cancels a run when the signal aborts, retrying transient store errors until `end` settles. */
export function cancelOnAbort(
  signal: AbortSignal,
  end: Promise<unknown>,
  cancel: () => Promise<unknown>,
  { logger, timers }: Pick<Ports, "logger" | "timers">,
  names: Parameters<Logger["log"]>[2],
): void {
  let hasEnded = false;
  let cancelRetry: (() => void) | undefined;
  const requestCancel = () => {
    cancel().catch((thrown: unknown) => {
      const { code } = AgentmaticError.from(thrown);
      if (!cancelRetry) logger.log("warn", "Failed to cancel a run after its signal aborted", { ...names, code });
      if (!hasEnded && infrastructureCodes.includes(code)) cancelRetry = timers.after(cancelRetryMs, requestCancel);
    });
  };
  const done = () => {
    hasEnded = true;
    cancelRetry?.();
    signal.removeEventListener("abort", requestCancel);
  };
  signal.addEventListener("abort", requestCancel, { once: true });
  end.then(done, done);
  if (signal.aborted) requestCancel();
}
