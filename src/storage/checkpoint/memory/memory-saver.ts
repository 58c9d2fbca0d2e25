/** The reference implementation of `Saver`. Its operations are atomic because they complete without awaiting. */

import { checkId, checkZone } from "../../../run/ids.ts";
import { acceptsMessages } from "../../../run/lifecycle/pause-transitions.ts";
import { checkStoreRegion } from "../../../run/residency/enforcement-points.ts";
import { isTerminal, type RunRecord, type RunState } from "../../../run/run-record.ts";
import {
  checkDocument,
  checkDocumentKey,
  type DocumentPut,
  type DocumentsQuery,
  documentConflict,
  documentRange,
  maxDocumentsPerQuery,
  type StoredDocument,
} from "../../../run/store/document-store-interface.ts";
import { skipsLines } from "../../../run/store/in-line.ts";
import {
  type Admission,
  type Admitted,
  type Member,
  maxMembers,
  maxRunsPerQuery,
  type RunQuery,
  type RunReadOptions,
} from "../../../run/store/run-store-interface.ts";
import type { WaitStore } from "../../../run/store/wait-store-interface.ts";
import { compareCodePoints, pageOf } from "../code-point-order.ts";
import { validateDeltas } from "../deltas/channel-commit-references.ts";
import { checkPrune, planPrune, planRunRemoval } from "../prune-plan.ts";
import {
  type CheckpointQuery,
  type Claim,
  type ClaimRequest,
  type Commit,
  type CommitsQuery,
  checkpointQueryMax,
  type ExpireRequest,
  type NamespaceQuery,
  type PruneRequest,
  type Releases,
  type RenewRequest,
  type RenewResult,
  type Saver,
  type StoredCheckpoint,
  type StoredCommit,
  type StoreIdentity,
  type TaskWritesRequest,
  type ThreadHead,
  type ThreadsQuery,
  threadQueryMax,
  type WriteResult,
} from "../saver.ts";
import { checkSizes } from "../size-limits.ts";
import {
  checkIdle,
  checkLimit,
  commitConflict,
  fencedOutResult,
  finishOfInactiveRun,
  revisionConflict,
  runNotFound,
} from "../store-errors.ts";
import { storeFormat } from "../store-format.ts";
import {
  applyPrunePlan,
  copyCheckpoint,
  deltasOf,
  findRow,
  hasWrite,
  historyOf,
  isFenceValid,
  loadCheckpoint,
  putWrite,
  rowOf,
  setNewest,
  sortedWrites,
  tombstoneThread,
} from "./memory-thread.ts";
import { MemoryWaits } from "./memory-waits.ts";
import { MemoryStore, matchesRunQuery, recordOf } from "./shared-memory-store-state.ts";

/** Options for `MemorySaver`. */
export interface MemorySaverOptions {
  /** Data to share with other savers. Defaults to a new, empty store. */
  store?: MemoryStore;
  /** The residency zone of the store. Defaults to none. */
  zone?: string;
  /** The region checked against residency rules. Defaults to unknown, which satisfies no rule. */
  region?: string;
  /** For tests only: accepts writes without checking their fence or expected head. */
  unsafeWithoutFence?: boolean;
  /** For tests only: accepts runs without checking their residency rule. */
  unsafeWithoutResidency?: boolean;
}

const ok: WriteResult = { ok: true };

/**
 * Stores checkpoints and runs in memory, for development and tests. The data is lost when the process exits.
 *
 * @example
 * ```ts
 * await using app = createApp({ graphs: { invoice }, store: new MemorySaver() });
 * await app.start();
 * ```
 */
export class MemorySaver implements Saver {
  readonly kind = "memory";
  readonly shared = false;
  readonly #store: MemoryStore;
  readonly #zone: string;
  readonly #region: string;
  readonly #unfenced: boolean;
  readonly #skipsResidency: boolean;
  readonly releases: Releases;
  readonly waits: WaitStore;
  readonly #waits: MemoryWaits;

  constructor(options: MemorySaverOptions = {}) {
    this.#store = options.store ?? new MemoryStore();
    this.releases = this.#store.releases;
    this.#waits = new MemoryWaits(this.#store, (...ids) => this.#checkIds(...ids));
    this.waits = this.#waits;
    this.#zone = options.zone ?? "";
    this.#region = options.region ?? "";
    this.#unfenced = options.unsafeWithoutFence ?? false;
    this.#skipsResidency = options.unsafeWithoutResidency ?? false;
  }

  async setup(): Promise<void> {}

  async close(): Promise<void> {}

  async identity(): Promise<StoreIdentity> {
    return { id: this.#store.id, zone: this.#zone, region: this.#region, format: storeFormat };
  }

  async admit(admission: Admission): Promise<Admitted> {
    const { spec, claimer } = admission;
    const { threadId, runId } = spec;
    this.#checkIds(threadId, runId);
    if (spec.residency && !this.#skipsResidency) checkStoreRegion(spec.residency, this.#region);
    const existing = this.#store.existing(spec);
    const run = existing ?? this.#store.admit(admission);
    const { thread } = run;
    const mayClaim = !existing || thread.nonce === claimer?.nonce;
    const created = !existing;
    if (!claimer || thread.activeRun !== runId || !mayClaim) return { record: recordOf(run), created };
    const claim = this.#store.claim({ ...claimer, threadId, runId, attempt: run.state.attempt });
    return { record: recordOf(run), created, claim };
  }

  async getRun(runId: string, options?: RunReadOptions): Promise<RunRecord | undefined> {
    this.#checkIds(runId);
    const run = this.#store.runs.get(runId);
    return run && recordOf(run, options?.omitInput);
  }

  async listRuns(query: RunQuery): Promise<readonly RunRecord[]> {
    checkLimit(query.limit, maxRunsPerQuery);
    const { runs } = this.#store;
    return [...(skipsLines(query) ? runs.range(query.after ?? "") : runs.values())]
      .filter((run) => matchesRunQuery(run, query))
      .sort((a, b) => compareCodePoints(a.spec.runId, b.spec.runId))
      .slice(0, query.limit)
      .map((run) => recordOf(run, query.omitInput));
  }

  async updateRun(runId: string, next: RunState): Promise<RunRecord> {
    this.#checkIds(runId);
    const run = this.#store.runs.get(runId);
    if (!run) throw runNotFound(runId);
    if (isTerminal(run.state.status) || run.state.revision !== next.revision - 1) {
      throw revisionConflict(runId, run.state.revision);
    }
    // Keep the stored lease counter: the worker may have renewed it since the caller read the record.
    this.#store.setState(run, { ...next, lease: run.state.lease });
    if (isTerminal(next.status)) this.#store.release(run, true);
    return recordOf(run);
  }

  async beat(memberId: string): Promise<number> {
    const { members } = this.#store;
    const beat = (members.get(memberId) ?? 0) + 1;
    members.delete(memberId);
    members.set(memberId, beat);
    for (const oldest of members.keys()) {
      if (members.size <= maxMembers) break;
      members.delete(oldest);
    }
    return beat;
  }

  async members(): Promise<readonly Member[]> {
    return [...this.#store.members].map(([id, beat]) => ({ id, beat }));
  }

  async removeMember(memberId: string): Promise<void> {
    this.#store.members.delete(memberId);
  }

  async getDocument(key: string): Promise<StoredDocument | undefined> {
    checkDocumentKey(key);
    const found = this.#store.documents.get(key);
    return found && { ...found, value: found.value.slice() };
  }

  async putDocument(put: DocumentPut): Promise<void> {
    checkDocument(put);
    const { key, version, expected, value } = put;
    const found = this.#store.documents.get(key)?.version ?? null;
    if (found === version) return;
    if (found !== expected) throw documentConflict(key);
    this.#store.documents.set(key, { key, version, value: value.slice() });
  }

  async deleteDocument(key: string, expected: string): Promise<void> {
    checkDocumentKey(key);
    const found = this.#store.documents.get(key);
    if (found && found.version !== expected) throw documentConflict(key);
    this.#store.documents.delete(key);
  }

  async listDocuments(query: DocumentsQuery): Promise<readonly StoredDocument[]> {
    checkLimit(query.limit, maxDocumentsPerQuery);
    const { from, after } = documentRange(query);
    const page: StoredDocument[] = [];
    for (const found of this.#store.documents.range(after, from)) {
      page.push({ ...found, value: query.omitValues ? new Uint8Array() : found.value.slice() });
      if (page.length === query.limit) break;
    }
    return page;
  }

  async claim(request: ClaimRequest): Promise<Claim> {
    this.#checkIds(request.threadId, request.runId);
    const taken = this.#store.claim(request);
    return { ...taken, record: recordOf(this.#store.runs.get(request.runId)!) };
  }

  async renew(batch: readonly RenewRequest[]): Promise<readonly RenewResult[]> {
    return batch.map(({ fence, runId }): RenewResult => {
      const thread = this.#store.threads.get(fence.threadId);
      const run = this.#store.runs.get(runId);
      if (!thread || !run || thread.activeRun !== runId || !isFenceValid(thread, fence)) return fencedOutResult(fence);
      run.state = { ...run.state, lease: run.state.lease + 1 };
      return { ok: true, cancelRequested: run.state.cancelRequested };
    });
  }

  async putWrites(batch: readonly TaskWritesRequest[]): Promise<readonly WriteResult[]> {
    return batch.map(({ fence, writes, afterSeq = 0, afterWrites = [] }): WriteResult => {
      const tooBig = checkSizes({ writes });
      if (tooBig) return { ok: false, error: tooBig };
      const thread = this.#store.threads.get(fence.threadId);
      const isIntact = thread && thread.head.seq >= afterSeq && afterWrites.every((write) => hasWrite(thread, write));
      const isOwner = isIntact && isFenceValid(thread, fence);
      if (!thread || !(this.#unfenced || isOwner)) return fencedOutResult(fence);
      for (const write of writes) putWrite(thread, write);
      return ok;
    });
  }

  commit(batch: readonly Commit[]): readonly WriteResult[] | Promise<readonly WriteResult[]> {
    return batch.map((commit) => this.#commit(commit));
  }

  #commit(commit: Commit): WriteResult {
    const { fence, checkpoint, finish } = commit;
    const thread = this.#store.threads.get(fence.threadId);
    if (!thread) return fencedOutResult(fence);
    // A final commit clears the nonce, so a retry is recognized by its random commit ID instead.
    const { head } = thread;
    if (head.seq === commit.seq && head.commitId === commit.commitId && thread.epoch === fence.epoch) return ok;
    const error = (checkpoint && validateDeltas(checkpoint, commit.seq)) ?? checkSizes(commit);
    if (error) return { ok: false, error };
    if (!this.#unfenced) {
      if (!isFenceValid(thread, fence)) return fencedOutResult(fence);
      if (head.seq !== commit.seq - 1 || head.commitId !== commit.expectedHead) {
        return { ok: false, error: commitConflict(commit) };
      }
    }
    const run = finish && this.#store.runs.get(finish.runId);
    if (finish && !(run && thread.activeRun === finish.runId)) {
      return { ok: false, error: finishOfInactiveRun(commit) };
    }
    const root = checkpoint?.ns === "";
    thread.head = {
      commitId: commit.commitId,
      seq: commit.seq,
      checkpointId: root ? checkpoint.checkpointId : head.checkpointId,
      runId: root ? checkpoint.runId : head.runId,
    };
    if (checkpoint) {
      thread.rows.set(commit.seq, rowOf(checkpoint, commit.seq, fence.epoch));
      setNewest(thread, checkpoint.ns, commit.seq);
      thread.touchedMs = Math.max(thread.touchedMs, checkpoint.atMs ?? 0);
    }
    if (commit.writes) for (const write of commit.writes) putWrite(thread, write);
    for (const consumed of commit.consumed ?? []) thread.mailbox?.consume(consumed);
    if (finish && run) this.#store.finish(run, finish);
    this.#waits.dueTimes.announce(run?.state.pause?.dueMs);
    return ok;
  }

  async head(threadId: string): Promise<ThreadHead | undefined> {
    this.#checkIds(threadId);
    const thread = this.#store.threads.get(threadId);
    return thread && thread.head.seq > 0 ? thread.head : undefined;
  }

  async get(threadId: string, ns: string, checkpointId?: string): Promise<StoredCheckpoint | undefined> {
    this.#checkIds(threadId);
    const thread = this.#store.threads.get(threadId);
    if (!thread) return undefined;
    const wanted = checkpointId ?? (ns === "" ? thread.head.checkpointId : undefined);
    const found = wanted === null ? undefined : findRow(thread, ns, wanted);
    return found && loadCheckpoint(threadId, thread, found);
  }

  async list({ threadId, ns = "", before, runId, limit }: CheckpointQuery): Promise<readonly StoredCheckpoint[]> {
    this.#checkIds(threadId);
    checkLimit(limit, checkpointQueryMax);
    const thread = this.#store.threads.get(threadId);
    if (!thread) return [];
    const rows = [...thread.rows.values()]
      .filter((row) => row.checkpoint.ns === ns && !row.hollow)
      .sort((a, b) => b.seq - a.seq);
    const from = before === undefined ? 0 : rows.findIndex((row) => row.checkpoint.checkpointId === before) + 1;
    if (before !== undefined && from === 0) return [];
    const found = rows.slice(from).filter(({ checkpoint }) => runId === undefined || checkpoint.runId === runId);
    return found.slice(0, limit).map((row) => loadCheckpoint(threadId, thread, row));
  }

  async namespaces({ threadId, afterSeq, after, limit }: NamespaceQuery): Promise<readonly string[]> {
    this.#checkIds(threadId);
    checkLimit(limit, checkpointQueryMax);
    const rows = [...(this.#store.threads.get(threadId)?.rows.values() ?? [])];
    const unpruned = rows.filter(({ seq, hollow }) => seq > afterSeq && !hollow);
    return pageOf(new Set(unpruned.map(({ checkpoint }) => checkpoint.ns)), after, limit);
  }

  async deleteThread(threadId: string, withRunId?: string): Promise<void> {
    this.#checkIds(threadId);
    const thread = this.#store.threads.get(threadId);
    if (!thread) return;
    if (thread.activeRun === withRunId && !thread.waiting?.length) thread.activeRun = null;
    checkIdle(threadId, thread.activeRun);
    for (const run of this.#store.runs.values()) if (run.spec.threadId === threadId) this.#store.deleteRun(run);
    tombstoneThread(thread);
  }

  async commits({ threadId, afterSeq, limit }: CommitsQuery): Promise<readonly StoredCommit[]> {
    this.#checkIds(threadId);
    checkLimit(limit, checkpointQueryMax);
    const thread = this.#store.threads.get(threadId);
    const rows = [...(thread?.rows.values() ?? [])].filter(({ seq }) => seq > afterSeq);
    return rows.slice(0, limit).map((row) => {
      const { seq, epoch, checkpoint, hollow = false } = row;
      const writes = hollow ? [] : sortedWrites(thread!, checkpoint);
      return { seq, epoch, hollow, checkpoint: { ...copyCheckpoint(checkpoint), ...deltasOf(row) }, writes };
    });
  }

  async threads({ after, limit }: ThreadsQuery): Promise<readonly string[]> {
    checkLimit(limit, threadQueryMax);
    const ids = [...this.#store.threads].filter(([, { head }]) => head.seq > 0).map(([id]) => id);
    const wanted = after === undefined ? ids : ids.filter((id) => compareCodePoints(id, after) > 0);
    return wanted.sort(compareCodePoints).slice(0, limit);
  }

  async prune(request: PruneRequest): Promise<number> {
    this.#checkIds(request.threadId);
    checkPrune(request);
    const thread = this.#store.threads.get(request.threadId);
    if (!thread) return 0;
    if (!this.#store.runs.get(thread.activeRun ?? "")?.state.pause) checkIdle(request.threadId, thread.activeRun);
    return applyPrunePlan(thread, planPrune(historyOf(thread), thread.head.checkpointId, request));
  }

  async deleteRun(runId: string): Promise<void> {
    this.#checkIds(runId);
    const run = this.#store.runs.get(runId);
    if (!run) return;
    const { thread } = run;
    checkIdle(run.spec.threadId, thread.activeRun);
    applyPrunePlan(thread, planRunRemoval(historyOf(thread), thread.head.checkpointId, recordOf(run, true)));
    this.#store.deleteRun(run);
  }

  async deleteRecords(threadId: string, runIds: readonly string[]): Promise<void> {
    for (const runId of runIds) {
      const run = this.#store.runs.get(runId);
      if (run?.spec.threadId === threadId && !acceptsMessages(run.state)) this.#store.deleteRun(run);
    }
  }

  async touch(threadId: string, atMs: number): Promise<void> {
    this.#checkIds(threadId);
    const thread = this.#store.threads.get(threadId);
    if (thread) thread.touchedMs = Math.max(thread.touchedMs, atMs);
  }

  async expire({ beforeMs, limit }: ExpireRequest): Promise<readonly string[]> {
    checkLimit(limit, threadQueryMax);
    const old = [...this.#store.threads].filter(
      ([, thread]) => thread.activeRun === null && thread.touchedMs < beforeMs && !thread.deleted,
    );
    const ids = old
      .map(([id]) => id)
      .sort(compareCodePoints)
      .slice(0, limit);
    for (const id of ids) await this.deleteThread(id);
    return ids;
  }

  #checkIds(...ids: string[]): void {
    for (const id of ids) {
      checkId("id", id);
      checkZone(this.#zone, id, id);
    }
  }
}
