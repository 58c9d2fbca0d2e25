import { decodeBody } from "../../checkpoint/format/checkpoint-body.ts";
import type { StoredCheckpoint } from "../../checkpoint/saver.ts";

/** A run pauses before a step, which a state update may have removed since, or at a breakpoint after its last one. */
export function mayHavePausedRun({ checkpoint }: StoredCheckpoint): boolean {
  const { next, sends, source, isPausedAtEnd = false } = decodeBody(checkpoint);
  return next.length + sends.length > 0 || isPausedAtEnd || source === "update" || source === "fork";
}
