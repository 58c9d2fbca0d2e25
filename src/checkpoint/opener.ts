/** What every `Opener` asks of a commit that is to go with an admission. */
import type { Admission } from "../run/store.ts";
import type { Commit } from "./saver.ts";

/** True where it is one that a new thread can begin with, under the claim that the admission would make. */
export function opens({ spec, claimer }: Admission, first: Commit): boolean {
  const { fence, checkpoint } = first;
  const isClaimed = fence.threadId === spec.threadId && fence.epoch === 1 && fence.nonce === claimer?.nonce;
  const isFirst = first.expectedHead === null && first.seq === 1 && checkpoint?.parentId === null;
  if (!isClaimed || !isFirst || first.finish || first.writes?.length) return false;
  return checkpoint.ns === "" && checkpoint.runId === spec.runId;
}
