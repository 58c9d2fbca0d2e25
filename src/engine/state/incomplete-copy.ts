/** Marks a copy that lacks finished work of its step. It can be read, updated and given input, but not continued. */

import { AgentmaticError } from "../../errors.ts";
import { encodeValue } from "../../storage/checkpoint/codec/state-codec.ts";
import type { StoredCheckpoint, TaskWrites } from "../../storage/checkpoint/saver.ts";

const suffix = "~incomplete-copy";

export function buildIncompleteCopyWrite(checkpointId: string): TaskWrites {
  return { ns: "", checkpointId, taskId: checkpointId + suffix, path: suffix, kind: "done", data: encodeValue({}) };
}

export function throwIfIncompleteCopy({ checkpoint, writes }: StoredCheckpoint): void {
  const markId = checkpoint.checkpointId + suffix;
  if (!writes.some(({ taskId }) => taskId === markId)) return;
  const text =
    "This thread was copied in the middle of a node, so continuing it would repeat finished work. Copy the original once it has paused or ended, or fork it without keepProgress to run the step again.";
  throw new AgentmaticError("FailedPrecondition", text, { details: { reason: "incomplete-copy" } });
}
