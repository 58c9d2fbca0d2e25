/**
 * Removes run index entries in three steps: mark the entry, check that the thread has no such run, and delete the entry
 * if it is still marked. A concurrent admission clears the mark, so no record loses its entry however long a step is
 * delayed (P12).
 */
import * as index from "../lua/indexes.ts";
import { findAbsentRuns } from "../lua/thread-writes.ts";
import type { StoreContext } from "../store-context.ts";

/** Limits the entries per script, because a script blocks the server. */
const maxBatchSize = 1_000;
/** Larger evictions run one at a time. Hundreds at once would delay this client's commits by a second. */
const serializeAbove = 50;

interface RemovalOptions {
  /** The token of an admission that no longer needs its entry. */
  readonly token?: string;
  /** Also evicts entries of in-flight admissions, adding a barrier so that they cannot write their record. */
  readonly addBarrier?: boolean;
}

/** Removes the index entries of those given runs that have no record in the thread. */
export async function removeRunIndexEntries(
  store: StoreContext,
  threadId: string,
  runIds: readonly string[],
  options: RemovalOptions = {},
): Promise<void> {
  for (let from = 0; from < runIds.length; from += maxBatchSize) {
    const step = () => removeBatch(store, threadId, runIds.slice(from, from + maxBatchSize), options);
    await (runIds.length > serializeAbove ? store.evictions.run("", step) : step());
  }
}

export async function unindexRun(store: StoreContext, runId: string, threadId: string, token: string): Promise<void> {
  store.runThreads.delete(runId);
  await removeRunIndexEntries(store, threadId, [runId], { token });
}

async function removeBatch(
  store: StoreContext,
  threadId: string,
  runIds: readonly string[],
  options: RemovalOptions,
): Promise<void> {
  const mode = options.addBarrier ? "bar" : "";
  const args = [threadId, mode, options.token ?? "", store.ports.ids.next(), ...runIds];
  const marked = (await store.onIndex(index.mark, args)) as readonly string[];
  if (marked.length === 0) return;
  const empty = (await store.onThread(findAbsentRuns, threadId, [mode, ...marked])) as readonly string[];
  if (empty.length > 0) await store.onIndex(index.evict, [threadId, ...empty]);
}
