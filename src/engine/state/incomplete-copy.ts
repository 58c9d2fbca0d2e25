/** A copy that lacks finished work of its step can be read, updated and given input, but not continued. */

import { AgentmaticError } from "../../errors.ts";
import type { StoredCheckpoint } from "../../storage/checkpoint/saver.ts";

/** The path of the pending write that marks such a copy. */
export const incompleteCopyPath = "~incomplete-copy";

export function throwIfIncompleteCopy({ writes }: StoredCheckpoint): void {
  if (!writes.some(({ path }) => path === incompleteCopyPath)) return;
  const text =
    "Continuing this copy would repeat finished work. Copy the thread after its current step, or call updateState with null values to run the step again.";
  throw new AgentmaticError("FailedPrecondition", text, { details: { reason: "incomplete-copy" } });
}
