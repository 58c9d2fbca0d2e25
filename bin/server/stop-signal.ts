import { constants } from "node:os";
import process from "node:process";

/**
 * Installs signal handlers, and returns a function that waits for SIGINT or SIGTERM. A signal that is not awaited,
 * during start-up or shutdown, exits immediately. Without handlers, PID 1 in a container would ignore it.
 */
export function listenForStopSignal(): () => Promise<void> {
  let onStop: (() => void) | undefined;
  for (const signal of ["SIGINT", "SIGTERM"] as const) {
    process.on(signal, () => {
      if (!onStop) process.exit(128 + constants.signals[signal]);
      onStop();
      onStop = undefined;
    });
  }
  return () =>
    new Promise((resolve) => {
      onStop = resolve;
    });
}
