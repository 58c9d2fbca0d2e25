/**
 * Prunes history and deletes runs and threads. The remaining history is rewritten under a new head before old objects
 * are deleted. No claim is needed, because the head is replaced by compare-and-set.
 */

import type { ChangedValues } from "../../../src/checkpoint/codec/channel-values-blob.ts";
import {
  type HistoryRow,
  keepReferenced,
  type PrunePlan,
  planPrune,
  planRunRemoval,
  type ReferencedChannels,
} from "../../../src/checkpoint/prune-plan.ts";
import type { ExpireRequest, PruneRequest } from "../../../src/checkpoint/saver.ts";
import { checkIdle } from "../../../src/checkpoint/store-errors.ts";
import { AgentmaticError } from "../../../src/errors.ts";
import { noHead } from "../../../src/run/store/thread-claim-types.ts";
import { isDeleted, replaceHead, StaleReadError, withDeleted } from "../head/head-changes.ts";
import type { Thread } from "../head/thread-head.ts";
import { retryIfRewritten } from "../history/history-reader.ts";
import { type CommitEntry, checkpointKey, type LogEntry, type TreeRef } from "../history/log-entries.ts";
import { appendPages, buildPages, type NewObject } from "../history/paged-log.ts";
import { type PayloadTarget, packCommit, storePayload, unpackCommit } from "../history/payloads.ts";
import { epochOf } from "../keys.ts";
import type { S3Store } from "../store-context.ts";
import { listIdleThreads } from "./list-runs-and-threads.ts";
import {
  deleteUnderPrefix,
  type PendingDeletes,
  processPendingDeletes,
  withPendingDeletes,
} from "./pending-deletes-manifest.ts";
import { findRun, maxConflictAttempts } from "./runs.ts";

const noBytes = new Uint8Array(0);

export function prune(store: S3Store, request: PruneRequest): Promise<number> {
  const { threadId } = request;
  return retryOnConflict(threadId, async () => {
    const thread = await store.heads.read(threadId);
    if (!thread) return 0;
    checkIdle(threadId, thread.activeRun);
    const rows = await rowsOf(store, thread);
    const plan = planPrune(rows, thread.head.checkpointId, request);
    if (changesAnything(plan, rows)) await rebuild(store, thread, plan);
    await processPendingDeletes(store, threadId);
    return plan.checkpoints;
  });
}

/**
 * Deletes a run. The head records the deletion until the run object is a tombstone, so a delayed admission cannot
 * revive it.
 */
export function deleteRun(store: S3Store, runId: string): Promise<void> {
  return retryOnConflict(runId, async () => {
    const runObject = await store.records.read(runId);
    if (!runObject) return;
    const { token, spec } = runObject;
    const thread = !runObject.gone && (await findRun(store, runId)) && (await store.heads.read(spec.threadId));
    if (thread && thread.life === runObject.life && !isDeleted(thread, token)) {
      // Check that the run ID was not reused while the head was being read.
      const now = await store.records.read(runId);
      if (now?.token !== token || now.gone) throw new StaleReadError();
      checkIdle(spec.threadId, thread.activeRun);
      if (thread.deletedRun) await store.records.writeTombstone(thread.deletedRun);
      const plan = planRunRemoval(await rowsOf(store, thread), thread.head.checkpointId, runId);
      await rebuild(store, thread, plan, { runId, token });
    }
    await processPendingDeletes(store, spec.threadId);
  });
}

interface Deletion {
  /** Cancels the deletion if it returns true for the current head. */
  readonly unless?: (thread: Thread) => boolean;
  readonly withRunId?: string | undefined;
}

/** Returns whether the thread was deleted. */
export function deleteThread(store: S3Store, threadId: string, { unless, withRunId }: Deletion): Promise<boolean> {
  return retryOnConflict(threadId, async () => {
    const thread = await store.heads.read(threadId);
    if (!thread || unless?.(thread)) return false;
    if (thread.runs.some(({ runId }) => runId !== withRunId)) checkIdle(threadId, thread.activeRun);
    const live = thread.runs.map(({ runId, token }) => ({ runId, token }));
    const runs = thread.deletedRun ? [thread.deletedRun, ...live] : [...live];
    for await (const part of store.reader.scan(thread)) {
      for (const entry of part) if (entry.kind === "end") runs.push({ runId: entry.run.runId, token: entry.run.token });
    }
    const marks = live.map(({ runId, token }) => store.keys.liveRun(runId, token));
    const epoch = thread.epoch + 1;
    const emptied: Partial<Thread> = {
      activeRun: null,
      runs: [],
      head: noHead,
      rootSeq: 0,
      nonce: "",
      tail: [],
      tree: [],
      loose: false,
    };
    const tombstone: Thread = { ...thread, ...emptied, epoch, life: thread.life + 1, deleted: true };
    await withPendingDeletes(store, thread, { runs, keys: marks }, () =>
      store.heads.change(threadId, replaceHead(thread, tombstone)),
    );
    await processPendingDeletes(store, threadId);
    await deleteUnderPrefix(store, store.keys.thread(threadId), ({ key }) => epochOf(key) < epoch);
    return true;
  });
}

export async function expire(store: S3Store, request: ExpireRequest): Promise<readonly string[]> {
  const isUsed = (thread: Thread) =>
    thread.touchedMs >= request.beforeMs || thread.deleted || thread.activeRun !== null;
  const deleted: string[] = [];
  for (const threadId of await listIdleThreads(store, request)) {
    if (await deleteThread(store, threadId, { unless: isUsed })) deleted.push(threadId);
  }
  return deleted;
}

async function rowsOf({ reader }: S3Store, thread: Thread): Promise<HistoryRow[]> {
  const rows: HistoryRow[] = [];
  for await (const part of reader.scan(thread))
    for (const entry of part) if (entry.kind === "commit") rows.push(row(entry));
  return rows.sort((a, b) => a.seq - b.seq);
}

function row({ ns, checkpointId, runId, versions, deltas, seq, atMs = 0, hollow }: CommitEntry): HistoryRow {
  return { ns, checkpointId, runId, versions, ...(deltas && { deltas }), seq, atMs, hollow };
}

function changesAnything({ removed, valuesOnly }: PrunePlan, rows: readonly HistoryRow[]): boolean {
  return removed.length > 0 || rows.some((row) => !row.hollow && valuesOnly.has(row.seq));
}

/** Rewrites the history and replaces the head. `processPendingDeletes` removes the old objects afterwards. */
async function rebuild(
  store: S3Store,
  thread: Thread,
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
      const history = await rewriteHistory(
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
async function rewriteHistory(
  store: S3Store,
  target: PayloadTarget,
  thread: Thread,
  removal: EntryFilter,
): Promise<Pick<Thread, "tree" | "tail">> {
  const pages = await store.reader.oldestFirst(thread);
  for (const ref of pages) await removal.collectRemoved(await store.reader.page(ref));
  await removal.collectRemoved(thread.tail);
  const objects: NewObject[] = [];
  const newKey = () => store.keys.data(thread.threadId, thread.epoch, target.ids.next());
  const refs: TreeRef[] = [];
  let loose: LogEntry[] = [];
  const flush = () => {
    refs.push(...buildPages(loose, newKey, objects));
    loose = [];
  };
  for (const ref of pages) {
    const entries = await store.reader.page(ref);
    const kept = await removal.apply(entries);
    if (kept === entries) {
      flush();
      refs.push(ref);
    } else loose.push(...kept);
  }
  flush();
  const tree = appendPages([], refs, newKey, objects);
  const tail = await removal.apply(thread.tail);
  await Promise.all(objects.map(({ key, body }) => store.client.put(key, body)));
  return { tree, tail };
}

class EntryFilter {
  readonly #store: S3Store;
  readonly #target: PayloadTarget;
  readonly #thread: Thread;
  readonly #removed: ReadonlySet<number>;
  readonly #stripCheckpoint: ReadonlyMap<number, ReferencedChannels>;
  readonly #runId: string | undefined;
  /** The removed checkpoints, whose task writes are removed too. */
  readonly #removedCheckpoints: Set<string> = new Set();

  constructor(
    store: S3Store,
    target: PayloadTarget,
    thread: Thread,
    { removed, valuesOnly }: PrunePlan,
    runId: string | undefined,
  ) {
    this.#store = store;
    this.#target = target;
    this.#thread = thread;
    this.#removed = new Set(removed);
    this.#stripCheckpoint = valuesOnly;
    this.#runId = runId;
  }

  collectRemoved(entries: readonly LogEntry[]): void {
    for (const entry of entries) {
      if (entry.kind !== "commit" || entry.hollow) continue;
      if (this.#removed.has(entry.seq) || this.#stripCheckpoint.has(entry.seq))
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
      const needs = entry.kind === "commit" ? this.#stripCheckpoint.get(entry.seq) : undefined;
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

async function retryOnConflict<T>(id: string, work: () => Promise<T>): Promise<T> {
  for (let tries = 0; tries < maxConflictAttempts; tries++) {
    try {
      return await retryIfRewritten(id, work);
    } catch (thrown) {
      if (!(thrown instanceof StaleReadError)) throw thrown;
    }
  }
  throw new AgentmaticError(
    "Unavailable",
    `Could not remove data of ${id}: it changed concurrently ${maxConflictAttempts} times. Retry when the thread is idle.`,
  );
}
