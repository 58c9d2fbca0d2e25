import process from "node:process";

/** Discards output once its reader has exited, as in `agentmatic runs list | head`, instead of crashing. */
export function handleClosedPipes(onStdoutClosed?: () => void): void {
  process.stdout.on("error", (error: NodeJS.ErrnoException) => {
    if (error.code !== "EPIPE") throw error;
    onStdoutClosed?.();
  });
  // There is nowhere left to report a failure of stderr.
  process.stderr.on("error", () => {});
}
