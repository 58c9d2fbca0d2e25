import type { Saver, StoredCheckpoint } from "../saver.ts";

const commitsPerPage = 50;

/** Yields the stored checkpoints of a thread and its subgraphs, oldest first. */
export async function* eachCheckpoint(saver: Saver, threadId: string): AsyncGenerator<StoredCheckpoint, void> {
  for (let afterSeq = 0; ; ) {
    const page = await saver.commits({ threadId, afterSeq, limit: commitsPerPage });
    for (const { hollow, checkpoint } of page) {
      const stored = !hollow && (await saver.get(threadId, checkpoint.ns, checkpoint.checkpointId));
      if (stored) yield stored;
    }
    if (page.length < commitsPerPage) return;
    afterSeq = page.at(-1)!.seq;
  }
}
