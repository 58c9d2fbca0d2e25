/** Writes checkpoints and pending writes under a fence. */

import { AgentmaticError } from "../../../src/errors.ts";
import { validateDeltas } from "../../../src/storage/checkpoint/deltas/channel-commit-references.ts";
import type { Commit, TaskWritesRequest, WriteResult } from "../../../src/storage/checkpoint/saver.ts";
import { checkSizes } from "../../../src/storage/checkpoint/size-limits.ts";
import { appendCommit, appendWrites } from "../head/head-changes.ts";
import { prepareCommit, prepareWrites } from "../history/payloads.ts";
import type { StoreContext } from "../store-context.ts";
import { deleteUnusedMarkers } from "./run-markers.ts";

export async function putWrites(
  store: StoreContext,
  batch: readonly TaskWritesRequest[],
): Promise<readonly WriteResult[]> {
  await store.ready();
  return prepareThenApply(batch, async ({ fence, writes }) => {
    const tooBig = checkSizes({ writes });
    if (tooBig) throw tooBig;
    const prepared = await prepareWrites(store, fence, writes);
    return () => store.heads.change(fence.threadId, appendWrites(fence, prepared, store.unfenced));
  });
}

export async function commit(store: StoreContext, batch: readonly Commit[]): Promise<readonly WriteResult[]> {
  await store.ready();
  const order = batch.map((_, index) => index).sort((a, b) => batch[a]!.seq - batch[b]!.seq);
  const answers = await prepareThenApply(
    order.map((index) => batch[index]!),
    async (commit) => {
      const { checkpoint, fence, finish, writes = [] } = commit;
      const error = (checkpoint && validateDeltas(checkpoint, commit.seq)) ?? checkSizes(commit);
      if (error) throw error;
      const entry = await prepareCommit(store, commit);
      const prepared = await prepareWrites(store, fence, writes);
      return async () => {
        const change = appendCommit(commit, entry, prepared, store.unfenced);
        const ended = await store.heads.change(fence.threadId, change);
        if (finish && ended) deleteUnusedMarkers(store, finish.runId, ended);
      };
    },
  );
  const results: WriteResult[] = new Array(batch.length);
  order.forEach((index, at) => {
    results[index] = answers[at]!;
  });
  return results;
}

/** Uploads all payloads first, then queues the head changes in order, so that a thread's changes share one PUT. */
async function prepareThenApply<T>(
  batch: readonly T[],
  prepare: (entry: T) => Promise<() => Promise<void>>,
): Promise<WriteResult[]> {
  const prepared = await Promise.allSettled(batch.map(prepare));
  return Promise.all(
    prepared.map(async (result): Promise<WriteResult> => {
      try {
        if (result.status === "rejected") throw result.reason;
        await result.value();
        return { ok: true };
      } catch (thrown) {
        return { ok: false, error: AgentmaticError.from(thrown) };
      }
    }),
  );
}
