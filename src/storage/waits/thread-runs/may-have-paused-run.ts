import { decodeBody } from "../../checkpoint/format/checkpoint-body.ts";
import type { StoredCheckpoint } from "../../checkpoint/saver.ts";

/** A run pauses only before a step, although a state update may have removed that step since. */
export function mayHavePausedRun({ checkpoint }: StoredCheckpoint): boolean {
  const { next, sends, source } = decodeBody(checkpoint);
  return next.length + sends.length > 0 || source === "update" || source === "fork";
}
