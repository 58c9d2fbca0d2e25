import { decodeBody } from "../format/checkpoint-body.ts";
import type { Saver } from "../saver.ts";

/** Locates an `updates` event of the root graph. */
export interface UpdateLocation {
  readonly threadId: string;
  readonly runId: string;
  /** The update's commit. A task that finished before its siblings has the number of the commit before it. */
  readonly seq: number;
}

/** The search ends within two commits, unless subgraphs have committed in between. */
const pageSize = 2;

/**
 * Returns the ID of the root checkpoint from which an update's superstep started. For a task that finished before its
 * siblings, it may be the checkpoint before that one, but is never older than the run's input.
 */
export async function findCheckpointBeforeUpdate(
  saver: Pick<Saver, "head" | "commits">,
  { threadId, runId, seq }: UpdateLocation,
): Promise<string | undefined> {
  // The head is the answer while the superstep is uncommitted. It is read first, because the commit may follow at any time.
  const head = await saver.head(threadId);
  let afterSeq = seq - 1;
  for (;;) {
    const page = await saver.commits({ threadId, afterSeq, limit: pageSize });
    for (const { seq: commitSeq, checkpoint, hollow } of page) {
      if (checkpoint.ns !== "" || hollow) continue;
      const mayContainUpdate =
        commitSeq > seq || (checkpoint.runId === runId && decodeBody(checkpoint).source === "loop");
      if (mayContainUpdate) return checkpoint.parentId ?? undefined;
    }
    if (page.length < pageSize) return head?.checkpointId ?? undefined;
    afterSeq = page.at(-1)!.seq;
  }
}
