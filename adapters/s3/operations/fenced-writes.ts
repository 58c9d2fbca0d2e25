/** Writes checkpoints and pending writes under a fence. */

import { AgentmaticError } from "../../../src/errors.ts";
import { validateDeltas } from "../../../src/storage/checkpoint/deltas/channel-commit-references.ts";
import type { Commit, TaskWritesRequest, WriteResult } from "../../../src/storage/checkpoint/saver.ts";
import { checkSizes } from "../../../src/storage/checkpoint/size-limits.ts";
import type { HeadRun } from "../format/log-entries.ts";
import { appendCommit, appendWrites } from "../head/head-changes.ts";
import type { HeadChange } from "../head/head-store.ts";
import { prepareCommit, prepareWrites } from "../history/payloads.ts";
import type { StoreContext } from "../store-context.ts";
import { storeWithDueMarker } from "./due-markers.ts";
import { changeMail } from "./messages.ts";
import { createMarkerWriter, deleteUnusedMarkers } from "./run-markers.ts";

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
      const { checkpoint, fence, writes = [] } = commit;
      const error = (checkpoint && validateDeltas(checkpoint, commit.seq)) ?? checkSizes(commit);
      if (error) throw error;
      const entry = await prepareCommit(store, commit);
      const prepared = await prepareWrites(store, fence, writes);
      return async () => {
        const ended = await applyCommit(store, commit, appendCommit(commit, entry, prepared, store.unfenced));
        if (ended) deleteUnusedMarkers(store, ended.runId, ended);
        store.dueTimes.announce(ended?.state.pause?.dueMs);
      };
    },
  );
  const results: WriteResult[] = new Array(batch.length);
  order.forEach((index, at) => {
    results[index] = answers[at]!;
  });
  return results;
}

/** Writes the head with the commit, its consumed messages and its due time. Returns the run that it finished or paused, if any. */
function applyCommit(
  store: StoreContext,
  { fence, finish, consumed = [] }: Commit,
  change: HeadChange<HeadRun | undefined>,
): Promise<HeadRun | undefined> {
  if (!finish?.pause && consumed.length === 0) return store.heads.change(fence.threadId, change);
  const writeMarker = createMarkerWriter(store);
  return changeMail(store, fence.threadId, async (found, editor) => {
    const { thread: committed, result: ended } = change(found);
    // A repeated commit changes nothing.
    if (!committed || committed === found) return { thread: found, result: ended };
    const thread = await editor.consume(committed, consumed);
    return { thread: ended ? await storeWithDueMarker(store, writeMarker, thread, ended) : thread, result: ended };
  });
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
