/** Applies a prune plan. Pages are immutable, so the remaining history is rewritten under a new head. */

import type { ChangedValues } from "../../../src/storage/checkpoint/codec/channel-values-blob.ts";
import { keepReferenced, type PrunePlan, type ReferencedChannels } from "../../../src/storage/checkpoint/prune-plan.ts";
import { type CommitEntry, checkpointKey, type LogEntry, type TreeRef } from "../format/log-entries.ts";
import type { ThreadHeadObject } from "../format/thread-head-object.ts";
import { replaceHead, withDeleted } from "../head/head-changes.ts";
import { appendPages, buildPages, type NewObject } from "../history/paged-log.ts";
import { type PayloadTarget, packCommit, storePayload, unpackCommit } from "../history/payloads.ts";
import type { StoreContext } from "../store-context.ts";
import { type PendingDeletes, withPendingDeletes } from "./pending-deletes-manifest.ts";

const noBytes = new Uint8Array(0);

/** Rewrites the history and replaces the head. `processPendingDeletes` removes the old objects afterwards. */
export async function rewritePrunedHistory(
  store: StoreContext,
  thread: ThreadHeadObject,
  plan: PrunePlan,
  run?: PendingDeletes["runs"][number],
): Promise<void> {
  const { threadId, epoch } = thread;
  const token = `${store.ids.next()}-`;
  let count = 0;
  const target: PayloadTarget = { client: store.client, keys: store.keys, ids: { next: () => token + count++ } };
  const keys = [...(await store.reader.referencedKeys(thread))];
  await withPendingDeletes(
    store,
    thread,
    { runs: run ? [run] : [], keys, made: store.keys.data(threadId, epoch, token) },
    async () => {
      const history = await writeHistoryTree(
        store,
        target,
        thread,
        new EntryFilter(store, target, thread, plan, run?.runId),
      );
      const left = run ? withDeleted(thread, run, thread.deletedRun) : thread;
      await store.heads.change(threadId, replaceHead(thread, { ...left, ...history }));
    },
  );
}

/** Writes the new history tree, reusing unaffected pages. */
async function writeHistoryTree(
  store: StoreContext,
  target: PayloadTarget,
  thread: ThreadHeadObject,
  removal: EntryFilter,
): Promise<Pick<ThreadHeadObject, "tree" | "tail">> {
  const pages = await store.reader.oldestFirst(thread);
  for (const ref of pages) removal.collectRemoved(await store.reader.page(ref));
  removal.collectRemoved(thread.tail);
  const objects: NewObject[] = [];
  const newKey = () => store.keys.data(thread.threadId, thread.epoch, target.ids.next());
  const refs: TreeRef[] = [];
  let unpaged: LogEntry[] = [];
  const flush = () => {
    refs.push(...buildPages(unpaged, newKey, objects));
    unpaged = [];
  };
  for (const ref of pages) {
    const entries = await store.reader.page(ref);
    const kept = await removal.apply(entries);
    if (kept === entries) {
      flush();
      refs.push(ref);
    } else unpaged.push(...kept);
  }
  flush();
  const tree = appendPages([], refs, newKey, objects);
  const tail = await removal.apply(thread.tail);
  await Promise.all(objects.map(({ key, body }) => store.client.put(key, body)));
  return { tree, tail };
}

class EntryFilter {
  readonly #store: StoreContext;
  readonly #target: PayloadTarget;
  readonly #thread: ThreadHeadObject;
  readonly #removed: ReadonlySet<number>;
  readonly #valuesOnly: ReadonlyMap<number, ReferencedChannels>;
  readonly #runId: string | undefined;
  /** The removed checkpoints, whose task writes are removed too. */
  readonly #removedCheckpoints: Set<string> = new Set();

  constructor(
    store: StoreContext,
    target: PayloadTarget,
    thread: ThreadHeadObject,
    { removed, valuesOnly }: PrunePlan,
    runId: string | undefined,
  ) {
    this.#store = store;
    this.#target = target;
    this.#thread = thread;
    this.#removed = new Set(removed);
    this.#valuesOnly = valuesOnly;
    this.#runId = runId;
  }

  collectRemoved(entries: readonly LogEntry[]): void {
    for (const entry of entries) {
      if (entry.kind !== "commit" || entry.hollow) continue;
      if (this.#removed.has(entry.seq) || this.#valuesOnly.has(entry.seq))
        this.#removedCheckpoints.add(checkpointKey(entry));
    }
  }

  /** Returns the remaining entries, or the same array if nothing changes. */
  async apply(entries: readonly LogEntry[]): Promise<readonly LogEntry[]> {
    const kept: LogEntry[] = [];
    for (const entry of entries) {
      if (entry.kind === "end" && entry.run.runId === this.#runId) continue;
      if (entry.kind === "write" && this.#removedCheckpoints.has(checkpointKey(entry))) continue;
      if (entry.kind === "commit" && this.#removed.has(entry.seq)) continue;
      const needs = entry.kind === "commit" ? this.#valuesOnly.get(entry.seq) : undefined;
      kept.push(needs && entry.kind === "commit" ? await this.#trimCommit(entry, needs) : entry);
    }
    const same = kept.length === entries.length && kept.every((entry, index) => entry === entries[index]);
    return same ? entries : kept;
  }

  /** Reduces a pruned commit to its referenced values. Returns the same entry if it is already minimal. */
  async #trimCommit(entry: CommitEntry, needs: ReferencedChannels): Promise<CommitEntry> {
    const { deltas: _deltas, ...rest } = entry;
    const original = unpackCommit(await this.#store.reader.bytes(entry.data));
    const left = keepReferenced(original, needs);
    if (entry.hollow && countChannels(left) === countChannels(original)) return entry;
    const { threadId, epoch } = this.#thread;
    const data = await storePayload(this.#target, threadId, epoch, packCommit(left, noBytes));
    return { ...rest, versions: {}, hollow: true, data };
  }
}

function countChannels({ values, changes }: ChangedValues): number {
  return Object.keys(values).length + Object.keys(changes).length;
}
